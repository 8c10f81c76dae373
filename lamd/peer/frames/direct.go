package frames

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// directSocket is the socket in a pod's directory on which its supervisor receives the
// direct connections that other pods made.
const directSocket = "tcp.sock"

// dialsMost bounds the direct connections that a pod dials concurrently.
const dialsMost = 32

// direct makes connections between supervisors. As with carriers, the pod with the lower
// number asks its daemon for the connection, and the other pod receives it.
type direct struct {
	job   job.ID
	self  job.PodAddress
	lamd  string // socket of the daemon
	ln    *net.UnixListener
	dials chan struct{} // holds a token for each dial in progress

	answer func(from job.PodAddress, fd int) // see NewPeers; may be nil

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

func newDirect(c Config, self job.PodAddress, book []job.PodAddress) (*direct, error) {
	ln, err := listenOwn(filepath.Join(c.Pod, directSocket))
	if err != nil {
		return nil, err
	}
	return &direct{
		job: c.Job, self: self, lamd: filepath.Join(c.Lamd, Socket), ln: ln,
		dials: make(chan struct{}, dialsMost), book: book, places: map[place]*meeting{},
	}, nil
}

// Join returns the caller's end of a new TCP connection between this host and the host of the pod with the
// given address. That pod must ask for the same name. The daemons have authenticated the connection like a
// carrier, and its other end belongs to the build of that pod that the book names.
//
// Expected errors: the context's; what the daemons say.
func (k *Keeper) Join(ctx context.Context, pod netip.Addr, name string) (fd int, err error) {
	return k.direct.join(ctx, pod, name)
}

func (d *direct) join(ctx context.Context, pod netip.Addr, name string) (fd int, err error) {
	peer, ok := d.find(func(a job.PodAddress) bool { return a.IP == pod })
	if !ok {
		return -1, fmt.Errorf("frames: no other pod has the address %v", pod)
	}
	if d.self.Pod < peer.Pod {
		fd, err = d.make(ctx, peer, name)
	} else {
		fd, err = d.take(ctx, peer, name)
	}
	if err != nil {
		return -1, fmt.Errorf("frames: connection with pod %d: %w", peer.Pod, err)
	}
	return fd, nil
}

func (d *direct) make(ctx context.Context, peer job.PodAddress, name string) (int, error) {
	select {
	case d.dials <- struct{}{}:
	case <-ctx.Done():
		return -1, ctx.Err()
	}
	defer func() { <-d.dials }()
	return ask(ctx, d.lamd, carrier{Job: d.job, From: d.self.MAC, To: peer.MAC, Maker: d.self.Pod, Taker: peer.Pod, Host: peer.Host, Name: name})
}

func (d *direct) take(ctx context.Context, peer job.PodAddress, name string) (int, error) {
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
func (d *direct) welcome(ctx context.Context, conn net.Conn) error {
	want, fd, err := receive(conn.(*net.UnixConn), func(want carrier) error { //nolint:forcetypeassert // its listener is one of unix
		_, known := d.find(func(a job.PodAddress) bool { return a.MAC == want.From })
		if !known || want.Job != d.job || want.To != d.self.MAC {
			return fmt.Errorf("%s to %s of job %v: this is %s of job %v, which does not know that one", want.From, want.To, want.Job, d.self.MAC, d.job)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if want.Name == called && d.answer != nil {
		d.answer(job.PodAddress{Pod: want.Maker, MAC: want.From}, fd)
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
func (d *direct) waitAt(p place) (ch chan int, leave func()) {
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
func (d *direct) find(is func(job.PodAddress) bool) (job.PodAddress, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.book, is)
	if i < 0 || d.book[i].Pod == d.self.Pod {
		return job.PodAddress{}, false
	}
	return d.book[i], true
}

func (d *direct) tell(book []job.PodAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.book = book
}
