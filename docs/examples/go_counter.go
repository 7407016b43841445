// The counter of replicated_counter.py on hashicorp/memberlist 0.3 or later.
// It shares its state with go_counter.py.
package main

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net/netip"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// counter is the Delegate. Its state and its deltas are JSON objects with a count for each process.
type counter struct {
	lock   sync.Mutex
	counts map[string]int
	queue  memberlist.TransmitLimitedQueue
}

// merge keeps the larger count of each process, and reports whether that changed anything.
func (c *counter) merge(data []byte) bool {
	var counts map[string]int
	if err := json.Unmarshal(data, &counts); err != nil {
		log.Printf("[WARN] counter: %v", err)
		return false
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	changed := false
	for process, count := range counts {
		if count > c.counts[process] {
			c.counts[process] = count
			changed = true
		}
	}
	if changed {
		total := 0
		for _, count := range c.counts {
			total += count
		}
		fmt.Println("starts:", total)
	}
	return changed
}

func (c *counter) LocalState(join bool) []byte {
	c.lock.Lock()
	defer c.lock.Unlock()
	state, _ := json.Marshal(c.counts)
	return state
}

func (c *counter) MergeRemoteState(state []byte, join bool) { c.merge(state) }

// NotifyMsg relays each new delta that fits in a packet, because memberlist does not.
func (c *counter) NotifyMsg(data []byte) {
	if c.merge(data) && len(data) <= 700 {
		c.queue.QueueBroadcast(delta(string(data)))
	}
}

func (c *counter) GetBroadcasts(overhead, limit int) [][]byte {
	return c.queue.GetBroadcasts(overhead, limit)
}

func (c *counter) NodeMeta(limit int) []byte { return nil }

type delta string

func (d delta) Message() []byte                       { return []byte(d) }
func (d delta) Invalidates(memberlist.Broadcast) bool { return false }
func (d delta) Finished()                             {}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	bind := flag.String("bind", "127.0.0.1:7946", "the IP address and port, which are also the name")
	label := flag.String("label", "", "the cluster's label")
	key := flag.String("key", "", "the encryption key, in base64")
	flag.Parse()
	address, err := netip.ParseAddrPort(*bind)
	check(err)
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)

	c := &counter{counts: map[string]int{}}
	config := memberlist.DefaultLANConfig()
	config.Name = *bind
	config.BindAddr = address.Addr().String()
	config.BindPort = int(address.Port())
	config.Label = *label
	config.SecretKey, err = base64.StdEncoding.DecodeString(*key)
	check(err)
	config.Delegate = c
	// An estimate of the cluster's size, because gossip begins before Create returns the list.
	c.queue.NumNodes = func() int { return 10 }
	c.queue.RetransmitMult = config.RetransmitMult
	list, err := memberlist.Create(config)
	check(err)
	_, err = list.Join(flag.Args())
	check(err)

	process := make([]byte, 16)
	_, err = rand.Read(process)
	check(err)
	c.NotifyMsg([]byte(fmt.Sprintf(`{"%s": 1}`, hex.EncodeToString(process))))

	<-stop
	// Hand the state to one peer, because the last deltas may still be in the queue.
	for _, peer := range list.Members() {
		if peer.Name != config.Name && list.SendReliable(peer, c.LocalState(false)) == nil {
			break
		}
	}
	check(list.Leave(5 * time.Second))
}
