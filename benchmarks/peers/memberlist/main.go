// One hashicorp/memberlist member in its own process, for bench_detection.py.
//
// It implements the protocol of peers/member.py: a JSON line on standard output for each event,
// timed by CLOCK_MONOTONIC, which all processes of a host share. It accepts the same commands
// on standard input, and exits when standard input closes.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/hashicorp/memberlist"
)

// monotonic returns Python's time.monotonic(). Go does not expose its own reading of that clock.
func monotonic() float64 {
	const clockMonotonic = 1
	var at syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&at)), 0)
	return float64(at.Sec) + float64(at.Nsec)/1e9
}

type line map[string]interface{}

var printing sync.Mutex

func writeLine(values line) {
	if _, known := values["time"]; !known {
		values["time"] = monotonic()
	}
	text, err := json.Marshal(values)
	if err != nil {
		panic(err)
	}
	printing.Lock()
	defer printing.Unlock()
	os.Stdout.Write(append(text, '\n'))
}

// events prints the membership events that memberlist delivers to the application.
type events struct{}

// clusterSize is counted from the events, because NumMembers scans the whole table under a lock.
var clusterSize int32

func (events) printEvent(event string, node *memberlist.Node) {
	writeLine(line{"event": event, "member": node.Name, "meta": string(node.Meta)})
}

func (it events) NotifyJoin(node *memberlist.Node) {
	atomic.AddInt32(&clusterSize, 1)
	it.printEvent("member_joined", node)
}

func (it events) NotifyUpdate(node *memberlist.Node) { it.printEvent("member_updated", node) }

// NotifyLeave is also called for failed members, and no member leaves in these benchmarks.
func (it events) NotifyLeave(node *memberlist.Node) {
	atomic.AddInt32(&clusterSize, -1)
	it.printEvent("member_failed", node)
}

// logged finds suspicions in the log, because no delegate receives them. The log has the
// prober's own suspicions, before any other member knows of them.
type logged struct{ suspect *regexp.Regexp }

func (it logged) Write(text []byte) (int, error) {
	if found := it.suspect.FindSubmatch(text); found != nil {
		writeLine(line{"event": "member_suspected", "member": string(found[1])})
	}
	return len(text), nil
}

// delegate provides the metadata that distinguishes a restarted member from its old process.
type delegate struct {
	*broadcasts
	meta []byte
}

func (it delegate) NodeMeta(limit int) []byte              { return it.meta }
func (it delegate) LocalState(join bool) []byte            { return nil }
func (it delegate) MergeRemoteState(buf []byte, join bool) {}

// counting is a transport that counts outgoing datagrams, their bytes, and opened streams.
type counting struct {
	*memberlist.NetTransport
	packets, bytes, streams uint64
}

func (it *counting) WriteToAddress(data []byte, to memberlist.Address) (time.Time, error) {
	atomic.AddUint64(&it.packets, 1)
	atomic.AddUint64(&it.bytes, uint64(len(data)))
	return it.NetTransport.WriteToAddress(data, to)
}

func (it *counting) DialAddressTimeout(to memberlist.Address, limit time.Duration) (net.Conn, error) {
	atomic.AddUint64(&it.streams, 1)
	return it.NetTransport.DialAddressTimeout(to, limit)
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func main() {
	name := flag.String("name", "", "name of this member")
	host := flag.String("host", "127.0.0.1", "address to listen on")
	port := flag.Int("port", 0, "port to listen on; 0 lets the system choose")
	join := flag.String("join", "", "comma-separated HOST:PORT of seed members")
	meta := flag.String("meta", "", "metadata")
	flag.String("profile", "lan", "ignored: always memberlist's DefaultLANConfig")
	flag.Parse()
	// Exit when standard input closes, and leave Ctrl-C to the parent process.
	signal.Ignore(os.Interrupt)

	config := memberlist.DefaultLANConfig()
	config.Name = *name
	config.BindAddr = *host
	config.Events = events{}
	messages := newBroadcasts(config.RetransmitMult, func() int { return int(atomic.LoadInt32(&clusterSize)) })
	config.Delegate = delegate{messages, []byte(*meta)}
	config.LogOutput = logged{regexp.MustCompile(`Suspect (\S+) has failed`)}

	transport := &counting{}
	listening := &memberlist.NetTransportConfig{BindAddrs: []string{*host}, BindPort: *port}
	listening.Logger = log.New(io.Discard, "", 0) // hides errors about packets to dead members
	// The system chooses a free TCP port, but the same UDP port may be in use, so retry.
	for try := 0; ; try++ {
		inner, err := memberlist.NewNetTransport(listening)
		if err == nil {
			transport.NetTransport = inner
			break
		}
		if try == 10 {
			fail(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	config.BindPort = transport.GetAutoBindPort()
	config.AdvertisePort = config.BindPort
	config.Transport = transport

	members, err := memberlist.Create(config)
	if err != nil {
		fail(err)
	}
	address := fmt.Sprintf("%s:%d", *host, config.BindPort)
	writeLine(line{"event": "started", "member": *name, "address": address})
	if *join != "" {
		go joinSeeds(members, strings.Split(*join, ","))
	}
	serveCommands(members, transport, messages)
}

// joinSeeds joins the cluster, and retries until a seed responds.
func joinSeeds(members *memberlist.Memberlist, seeds []string) {
	for {
		if _, err := members.Join(seeds); err == nil {
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// serveCommands executes commands from standard input until it closes.
func serveCommands(members *memberlist.Memberlist, transport *counting, messages *broadcasts) {
	commands := bufio.NewScanner(os.Stdin)
	for commands.Scan() {
		var command struct{ Do, Payload string }
		if err := json.Unmarshal(commands.Bytes(), &command); err != nil {
			fail(err)
		}
		if command.Do == "broadcast" {
			messages.send(command.Payload)
			continue
		}
		if command.Do != "statistics" {
			fail(fmt.Errorf("no such command: %s", commands.Text()))
		}
		writeLine(line{
			"done":       "statistics",
			"packets":    atomic.LoadUint64(&transport.packets),
			"bytes":      atomic.LoadUint64(&transport.bytes),
			"streams":    atomic.LoadUint64(&transport.streams),
			"members":    members.NumMembers(),
			"health":     members.GetHealthScore(),
			"deliveries": messages.takeDeliveries(),
		})
	}
}
