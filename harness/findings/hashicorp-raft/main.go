// A small key-value server on hashicorp/raft. HTTP and Raft share one port (first byte 0xff: Raft).
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"hash/fnv"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"sync"
	"time"

	hclog "github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

type command struct {
	Op, Key     string
	Value, From *int64
	N, Hash     uint64 // the proposer's chain when it proposed; every replica compares it with its own
}

type state struct {
	KV             map[string]int64
	N, Index, Hash uint64
	Recent         [64]uint64 // Recent[n%64] is the hash after n commands
}

type fsm struct {
	sync.Mutex
	state
	diverged bool
}

// violated reports a failed assertion to Tribunal.
func violated(message string, details any) {
	log.Println("VIOLATED", message, details)
	if f, err := os.OpenFile(os.Getenv("ANTITHESIS_SDK_LOCAL_OUTPUT"), os.O_APPEND|os.O_WRONLY|os.O_CREATE, 0o644); err == nil {
		json.NewEncoder(f).Encode(map[string]any{"antithesis_assert": map[string]any{"id": message, "message": message,
			"assert_type": "always", "must_hit": true, "hit": true, "condition": false, "details": details}})
		f.Close()
	}
}

func (f *fsm) Apply(l *raft.Log) any {
	var c command
	must(json.Unmarshal(l.Data, &c))
	f.Lock()
	defer f.Unlock()
	if !f.diverged && (c.N > f.N || f.N-c.N < 64 && f.Recent[c.N%64] != c.Hash) {
		f.diverged = true
		violated("replicas apply the same entries", map[string]uint64{"index": l.Index, "term": l.Term, "n": c.N, "my_n": f.N})
	}
	h := fnv.New64a()
	fmt.Fprint(h, f.Hash, l.Index, l.Term, string(l.Data))
	f.N, f.Index, f.Hash = f.N+1, l.Index, h.Sum64()>>12
	f.Recent[f.N%64] = f.Hash
	old, found := f.KV[c.Key]
	switch {
	case c.Op == "read" && !found:
		return 404
	case c.Op == "read":
		return old
	case c.Op == "cas" && (!found || old != *c.From):
		return 409
	}
	f.KV[c.Key] = *c.Value
	return 200
}

type snapshot []byte

func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	f.Lock()
	defer f.Unlock()
	b, err := json.Marshal(f.state)
	return snapshot(b), err
}
func (f *fsm) Restore(r io.ReadCloser) error {
	var s state
	if err := json.NewDecoder(r).Decode(&s); err != nil {
		return err
	}
	f.Lock()
	defer f.Unlock()
	f.state = s
	return nil
}
func (s snapshot) Release() {}
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

// stream is one half of the shared port. Raft addresses are node names.
type stream struct {
	conns chan net.Conn
	id    string
	peers map[string]string
}
type peeked struct {
	net.Conn
	r *bufio.Reader
}

func (p peeked) Read(b []byte) (int, error) { return p.r.Read(b) }
func (s *stream) Accept() (net.Conn, error) { return <-s.conns, nil }
func (s *stream) Close() error              { return nil }
func (s *stream) Addr() net.Addr            { return s }
func (s *stream) Network() string           { return "tcp" }
func (s *stream) String() string            { return s.id }
func (s *stream) Dial(a raft.ServerAddress, t time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", s.peers[string(a)], t)
	if err == nil {
		_, err = c.Write([]byte{0xff})
	}
	return c, err
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	id, listen, cluster := flag.String("id", "", ""), flag.String("listen", "", ""), flag.String("cluster", "", "n1=addr,…")
	dir, timeout := flag.String("data", ".", ""), flag.Duration("timeout", 150*time.Millisecond, "election timeout")
	trailing, threshold := flag.Uint64("trailing", 10, ""), flag.Uint64("threshold", 20, "")
	interval := flag.Duration("interval", 250*time.Millisecond, "between checks for a snapshot")
	flag.Parse()
	log.SetFlags(log.Lmicroseconds)

	rs, hs := &stream{make(chan net.Conn), *id, map[string]string{}}, &stream{conns: make(chan net.Conn)}
	var servers []raft.Server
	for _, p := range strings.Split(*cluster, ",") {
		name, addr, _ := strings.Cut(p, "=")
		rs.peers[name] = addr
		servers = append(servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)})
	}
	sort.Slice(servers, func(a, b int) bool { return servers[a].ID < servers[b].ID })

	c := raft.DefaultConfig()
	c.LocalID, c.Logger = raft.ServerID(*id), hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Debug})
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = *timeout, *timeout, *timeout
	c.SnapshotThreshold, c.TrailingLogs, c.SnapshotInterval = *threshold, *trailing, *interval
	store, err := raftboltdb.NewBoltStore(filepath.Join(*dir, "raft.db"))
	must(err)
	snaps, err := raft.NewFileSnapshotStore(*dir, 2, os.Stderr)
	must(err)
	trans := raft.NewNetworkTransport(rs, 3, time.Second, os.Stderr)
	if has, err := raft.HasExistingState(store, store, snaps); err == nil && !has {
		must(raft.BootstrapCluster(c, store, store, snaps, trans, raft.Configuration{Servers: servers}))
	}
	f := &fsm{state: state{KV: map[string]int64{}}}
	r, err := raft.NewRaft(c, f, store, store, snaps, trans)
	must(err)

	kv := func(w http.ResponseWriter, q *http.Request) {
		cmd := command{Op: map[string]string{"GET": "read", "PUT": "write", "POST": "cas"}[q.Method], Key: q.URL.Path[4:]}
		if cmd.Op != "read" && (json.NewDecoder(q.Body).Decode(&cmd) != nil || cmd.Value == nil) {
			http.Error(w, "bad body", 400)
			return
		}
		f.Lock()
		cmd.N, cmd.Hash = f.N, f.Hash
		f.Unlock()
		data, _ := json.Marshal(cmd)
		future := r.Apply(data, 500*time.Millisecond)
		switch err := future.Error(); err {
		case nil:
			if v, ok := future.Response().(int64); ok {
				fmt.Fprintf(w, `{"value":%d}`, v)
			} else {
				w.WriteHeader(future.Response().(int))
			}
		case raft.ErrNotLeader, raft.ErrEnqueueTimeout:
			http.Error(w, err.Error(), 421)
		case raft.ErrLeadershipTransferInProgress:
			http.Error(w, err.Error(), 423)
		default:
			http.Error(w, err.Error(), 500)
		}
	}
	status := func(w http.ResponseWriter, q *http.Request) {
		f.Lock()
		s := map[string]any{"role": strings.ToLower(r.State().String()), "applied": f.Index, "hash": f.Hash}
		f.Unlock()
		json.NewEncoder(w).Encode(s)
	}
	admin := func(do func() error) http.HandlerFunc {
		return func(w http.ResponseWriter, q *http.Request) {
			err := do()
			log.Println("admin", q.URL.Path, err)
			fmt.Fprintln(w, err)
		}
	}
	http.HandleFunc("/kv/", kv)
	http.HandleFunc("/status", status)
	http.HandleFunc("/transfer", admin(func() error { return r.LeadershipTransfer().Error() }))
	http.HandleFunc("/snapshot", admin(func() error { return r.Snapshot().Error() }))
	go http.Serve(hs, nil)

	ln, err := net.Listen("tcp", *listen)
	must(err)
	for {
		conn, err := ln.Accept()
		must(err)
		go func() {
			p := peeked{conn, bufio.NewReader(conn)}
			if b, err := p.r.Peek(1); err != nil {
				conn.Close()
			} else if b[0] == 0xff {
				p.r.Discard(1)
				rs.conns <- p
			} else {
				hs.conns <- p
			}
		}()
	}
}
