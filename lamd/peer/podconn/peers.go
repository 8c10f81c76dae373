package podconn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/unixsock"
)

// directSocket is the socket in a pod's directory on which its supervisor receives the
// connections that other pods made.
const directSocket = "tcp.sock"

// dialsMost bounds the connections that a pod dials concurrently.
const dialsMost = 32

// called is the name of the connections of Peers.Call.
const called = "call"

// Config says where a pod finds its daemon.
type Config struct {
	Job  job.ID
	Pod  string // directory of the pod
	Lamd string // directory of the daemon that serves an Exchange
	Log  zerolog.Logger
}

// Handlers take the connections that a pod has not asked for. They own the descriptor, and must not wait.
type Handlers struct {
	Call    func(from job.PodAddress, fd int)
	Program func(p Program, fd int) error
}

// Peers makes the connections of a pod with the others. Safe for concurrent use.
type Peers struct {
	cfg      Config
	self     job.PodAddress
	handlers Handlers
	ln       *net.UnixListener
	dials    chan struct{} // holds a token for each dial in progress

	mu     sync.Mutex // guards below
	book   []job.PodAddress
	places map[place]*meeting
}

type meeting struct {
	fd      chan int
	parties int
}

// place is the rendezvous of an incoming connection and the call of Join that wants it.
type place struct{ from, name string }

// NewPeers listens for the connections of other pods. Run must follow.
//
// Expected errors: those of listen(2).
func NewPeers(c Config, self job.PodAddress, book []job.PodAddress, h Handlers) (*Peers, error) {
	ln, err := unixsock.Listen("unixpacket", filepath.Join(c.Pod, directSocket), 0o600)
	if err != nil {
		return nil, fmt.Errorf("podconn: %w", err)
	}
	ln.SetUnlinkOnClose(false)
	return &Peers{cfg: c, self: self, handlers: h, ln: ln, dials: make(chan struct{}, dialsMost), book: book, places: map[place]*meeting{}}, nil
}

// Run takes connections until ctx ends.
func (d *Peers) Run(ctx context.Context) error { return accept(ctx, d.ln, d.welcome, d.cfg.Log) }

// Call is Join with one build of a pod, which need not ask for the connection.
func (d *Peers) Call(ctx context.Context, pod job.PodAddress) (int, error) {
	return d.make(ctx, pod, called)
}

// MakeHeader returns the first bytes of a program's connection to the daemon of a pod.
func (d *Peers) MakeHeader(pod job.PodAddress, p Program) []byte {
	line, _ := json.Marshal(header{Job: d.cfg.Job, From: d.self.MAC, To: pod.MAC, Maker: d.self.Pod, Taker: pod.Pod, Program: &p}) //nolint:errchkjson // plain data
	return slices.Concat([]byte{programMark}, line, []byte{'\n'})
}

// Join returns the caller's end of a new connection with the pod that has an address. That pod must ask for the same name.
// The one with the lower number asks its daemon, and the other receives the connection.
//
// Expected errors: the context's; what the daemons say.
func (d *Peers) Join(ctx context.Context, pod netip.Addr, name string) (fd int, err error) {
	peer, ok := d.find(func(a job.PodAddress) bool { return a.IP == pod })
	if !ok {
		return -1, fmt.Errorf("podconn: no other pod has the address %v", pod)
	}
	if d.self.Pod < peer.Pod {
		fd, err = d.make(ctx, peer, name)
	} else {
		fd, err = d.take(ctx, peer, name)
	}
	if err != nil {
		return -1, fmt.Errorf("podconn: connection with pod %d: %w", peer.Pod, err)
	}
	return fd, nil
}

func (d *Peers) make(ctx context.Context, peer job.PodAddress, name string) (int, error) {
	select {
	case d.dials <- struct{}{}:
	case <-ctx.Done():
		return -1, ctx.Err()
	}
	defer func() { <-d.dials }()
	return ask(ctx, filepath.Join(d.cfg.Lamd, Socket), header{Job: d.cfg.Job, From: d.self.MAC, To: peer.MAC, Maker: d.self.Pod, Taker: peer.Pod, Host: peer.Host, Name: name})
}

func (d *Peers) take(ctx context.Context, peer job.PodAddress, name string) (int, error) {
	came, leave := d.waitAt(place{peer.MAC, name})
	defer leave()
	select {
	case fd := <-came:
		return fd, nil
	case <-ctx.Done():
		return -1, ctx.Err()
	}
}

// welcome takes one connection, if its other end is in the book, and keeps it for Join until
// ctx ends.
func (d *Peers) welcome(ctx context.Context, conn net.Conn) error {
	want, fd, err := receive(conn.(*net.UnixConn), func(want header) error { //nolint:forcetypeassert // its listener is one of unix
		_, known := d.find(func(a job.PodAddress) bool { return a.MAC == want.From })
		if !known || want.Job != d.cfg.Job || want.To != d.self.MAC {
			return fmt.Errorf("%s to %s of job %v: this is %s of job %v, which does not know that one", want.From, want.To, want.Job, d.self.MAC, d.cfg.Job)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if want.Program != nil {
		return d.handlers.Program(*want.Program, fd)
	}
	if want.Name == called {
		d.handlers.Call(job.PodAddress{Pod: want.Maker, MAC: want.From}, fd)
		return nil
	}
	wanted, leave := d.waitAt(place{want.From, want.Name})
	defer leave()
	select {
	case wanted <- fd:
		return nil
	case <-ctx.Done():
		return errors.Join(ctx.Err(), unix.Close(fd))
	}
}

// waitAt returns the channel of a place. The place exists as long as a party waits there.
func (d *Peers) waitAt(p place) (ch chan int, leave func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.places[p] == nil {
		d.places[p] = &meeting{fd: make(chan int)}
	}
	m := d.places[p]
	m.parties++
	return m.fd, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if m.parties--; m.parties == 0 {
			delete(d.places, p)
		}
	}
}

// find returns another pod of the book.
func (d *Peers) find(is func(job.PodAddress) bool) (job.PodAddress, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.book, is)
	if i < 0 || d.book[i].Pod == d.self.Pod {
		return job.PodAddress{}, false
	}
	return d.book[i], true
}

// Tell replaces the address book.
func (d *Peers) Tell(book []job.PodAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.book = book
}
