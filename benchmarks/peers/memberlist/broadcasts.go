package main

import (
	"sync"

	"github.com/hashicorp/memberlist"
)

// message is a memberlist.UniqueBroadcast, which spares the queue a search for older versions.
type message []byte

func (it message) Invalidates(memberlist.Broadcast) bool { return false }
func (it message) Message() []byte                       { return it }
func (it message) Finished()                             {}
func (it message) UniqueBroadcast()                      {}

// delivery is the first arrival of a message at this member.
type delivery struct {
	Payload string  `json:"payload"`
	Time    float64 `json:"time"`
}

// broadcasts spreads messages and records their deliveries. memberlist leaves it to the application
// to relay a message and to drop its duplicates, so each member queues each new message once.
type broadcasts struct {
	queue      *memberlist.TransmitLimitedQueue
	lock       sync.Mutex
	seen       map[string]bool
	deliveries []delivery
}

func newBroadcasts(retransmitMult int, clusterSize func() int) *broadcasts {
	return &broadcasts{
		queue:      &memberlist.TransmitLimitedQueue{RetransmitMult: retransmitMult, NumNodes: clusterSize},
		seen:       map[string]bool{},
		deliveries: []delivery{},
	}
}

func (it *broadcasts) send(payload string) {
	it.lock.Lock()
	defer it.lock.Unlock()
	it.seen[payload] = true // its echo is not a delivery
	it.queue.QueueBroadcast(message(payload))
}

func (it *broadcasts) NotifyMsg(data []byte) {
	it.lock.Lock()
	defer it.lock.Unlock()
	if it.seen[string(data)] {
		return
	}
	payload := string(data) // a copy, because memberlist may reuse the buffer
	it.seen[payload] = true
	it.deliveries = append(it.deliveries, delivery{payload, monotonic()})
	it.queue.QueueBroadcast(message(payload))
}

func (it *broadcasts) GetBroadcasts(overhead, limit int) [][]byte {
	return it.queue.GetBroadcasts(overhead, limit)
}

// takeDeliveries returns the deliveries since its last call.
func (it *broadcasts) takeDeliveries() []delivery {
	it.lock.Lock()
	defer it.lock.Unlock()
	taken := it.deliveries
	it.deliveries = []delivery{}
	return taken
}
