package frames

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// Command is the first argument with which a program must call Main.
const Command = "switch"

// Descriptors that a switch inherits.
const (
	ordersFD = 3 + iota // socket to its supervisor
	tapFD               // frames of the pod
	givenFD             // listening socket for carriers that others made
)

// orders is what a supervisor tells its switch, at the start and at every change.
type orders struct {
	Job  job.ID           `json:"job"`
	Self job.PodAddress   `json:"self"`
	Book []job.PodAddress `json:"book"`
	Lamd string           `json:"lamd"` // directory of the daemon
}

// report is the answer to orders, sent once they are in effect.
type report struct {
	Error string   `json:"error,omitempty"`
	Apart []string `json:"apart,omitempty"` // pods that cannot be reached, and why
}

// apartAfter is how long a pod may be without a carrier before this is reported.
const apartAfter = 3 * time.Second

// device carries the frames of one pod.
type device struct {
	tap int
	log zerolog.Logger

	ports atomic.Pointer[map[mac]*port] // of the other pods; never changed, only replaced

	mu      sync.Mutex // guards below, and the order of changes
	now     orders
	dialers map[mac]context.CancelFunc
	work    sync.WaitGroup // dialers and readers of carriers
}

// Main is the command Command: it runs the switch of a pod until the supervisor that
// started it is gone.
func Main(ctx context.Context, log zerolog.Logger) error {
	d := newDevice(tapFD, log.With().Str("component", "switch").Logger())
	up, err := fileConn(ordersFD, "orders")
	if err != nil {
		return err
	}
	given, err := net.FileListener(os.NewFile(givenFD, "given"))
	if err != nil {
		return fmt.Errorf("switch: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	// The reader of the pod's frames ends only with the process.
	broken := make(chan error, 1)
	go func() { broken <- d.fromPod() }()
	g.Go(func() error {
		defer context.AfterFunc(ctx, func() { _ = up.Close() })()
		return d.obey(ctx, up)
	})
	g.Go(func() error {
		defer context.AfterFunc(ctx, func() { _ = given.Close() })()
		return d.takeGiven(ctx, given)
	})
	g.Go(func() error {
		select {
		case err := <-broken:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	err = g.Wait()
	d.endAll()
	if errors.Is(err, io.EOF) { // the supervisor is gone
		return nil
	}
	return err
}

func fileConn(fd uintptr, name string) (*net.UnixConn, error) {
	f := os.NewFile(fd, name)
	defer func() { _ = f.Close() }() // FileConn makes a copy
	c, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("switch: %s: %w", name, err)
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("switch: %s: %T is no unix connection", name, c), c.Close())
	}
	return u, nil
}

func newDevice(tap int, log zerolog.Logger) *device {
	d := &device{tap: tap, log: log, dialers: map[mac]context.CancelFunc{}}
	d.ports.Store(&map[mac]*port{})
	return d
}

// obey carries out orders until the supervisor is gone.
func (d *device) obey(ctx context.Context, up *net.UnixConn) error {
	in, out := json.NewDecoder(up), json.NewEncoder(up)
	for {
		var o orders
		if err := in.Decode(&o); err != nil {
			return err
		}
		r := report{Error: answerOf(d.set(ctx, o)).Error}
		for _, p := range *d.ports.Load() {
			if why := p.apart(apartAfter); why != "" {
				r.Apart = append(r.Apart, why)
			}
		}
		slices.Sort(r.Apart)
		if err := out.Encode(r); err != nil {
			return err
		}
	}
}

// set updates the ports to match a book. A pod whose hardware address has changed counts as
// a different pod: the old port is closed before set returns, so that no more frames are
// accepted from it.
func (d *device) set(ctx context.Context, o orders) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	old, next := *d.ports.Load(), map[mac]*port{}
	for _, a := range o.Book {
		m, err := parseMAC(a.MAC)
		if err != nil {
			return fmt.Errorf("pod %d: %w", a.Pod, err)
		}
		if a.Pod == o.Self.Pod {
			continue
		}
		if next[m] = old[m]; next[m] == nil || next[m].host != a.Host {
			next[m] = newPort(a, m)
		}
	}
	// A thread that returns from a system call needs one of Go's GOMAXPROCS slots: provide
	// one for each thread that carries frames, plus some for the rest.
	if n := len(next) + 4; runtime.GOMAXPROCS(0) < n {
		runtime.GOMAXPROCS(n)
	}
	d.now = o
	d.ports.Store(&next)
	for m, p := range old {
		if next[m] == p {
			continue
		}
		p.end()
		if stop := d.dialers[m]; stop != nil {
			stop()
			delete(d.dialers, m)
		}
	}
	for m, p := range next {
		// The pod with the lower number makes the carrier.
		if old[m] != p && o.Self.Pod < p.pod && p.host.IsValid() {
			life, stop := context.WithCancel(ctx)
			d.dialers[m] = stop
			d.work.Go(func() { d.connect(life, p, o) })
		}
	}
	return nil
}

// endAll closes all ports and waits for their goroutines.
func (d *device) endAll() {
	for _, p := range *d.ports.Load() {
		p.end()
	}
	d.work.Wait()
}

// fromPod gives the frames of the pod to the ports, on a thread of its own. It
// allocates nothing per frame.
func (d *device) fromPod() error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	buf := make([]byte, lengthSize+maxFrame)
	for {
		n, err := unix.Read(d.tap, buf[lengthSize:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("frames of the pod: %w", err)
		}
		if n < minFrame {
			continue
		}
		if p := (*d.ports.Load())[mac(buf[destinationA:])]; p != nil {
			binary.BigEndian.PutUint32(buf, uint32(n)) //nolint:gosec // fits buf
			p.send(buf[:lengthSize+n])
		}
	}
}

// toPod gives a frame to the pod. A frame that the kernel rejects is lost, as on any
// network: the link is down, or the frame makes no sense.
func (d *device) toPod(frame []byte) error {
	for {
		_, err := kernel.WriteNow(d.tap, frame)
		switch {
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EBADFD), errors.Is(err, unix.EBADF):
			return fmt.Errorf("link of the pod: %w", err)
		default:
			return nil
		}
	}
}

// connect makes a carrier whenever the port has none, until ctx ends.
func (d *device) connect(ctx context.Context, p *port, o orders) {
	want := carrier{Job: o.Job, From: o.Self.MAC, To: net.HardwareAddr(p.mac[:]).String(), Maker: o.Self.Pod, Taker: p.pod, Host: p.host}
	for {
		if !wait.For(ctx, p.lost) {
			return
		}
		for start := time.Now(); ctx.Err() == nil; {
			fd, err := ask(ctx, filepath.Join(o.Lamd, Socket), want)
			if err == nil {
				d.carry(p, fd)
				break
			}
			p.failed(err)
			// The other pod may not be up yet, or not know of this one: that takes
			// milliseconds. A host that is off stays so for longer.
			wait.Sleep(ctx, min(max(time.Since(start)/8, 5*time.Millisecond), time.Second))
		}
	}
}

// carry serves a port over a carrier until the carrier breaks.
func (d *device) carry(p *port, fd int) {
	d.work.Go(func() {
		if err := p.attach(fd, d.toPod); err != nil {
			d.log.Debug().Err(err).Int("peer", int(p.pod)).Msg("carrier ended")
		}
	})
}

// ask has the daemon of this node make a carrier.
func ask(ctx context.Context, lamd string, want carrier) (fd int, err error) {
	ctx, cancel := context.WithTimeout(ctx, making)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unixpacket", lamd)
	if err != nil {
		return -1, err
	}
	defer func() { _ = conn.Close() }() // the exchange is complete
	defer interrupt(ctx, conn)()
	c := conn.(*net.UnixConn) //nolint:forcetypeassert // by the name of the network
	if err := say(c, want, -1); err != nil {
		return -1, err
	}
	var got answer
	fd, err = hear(c, &got)
	if err == nil && fd < 0 {
		err = got.err()
	}
	if err == nil && fd < 0 {
		err = errors.New("no connection came")
	}
	return fd, err
}

// takeGiven takes the carriers that other pods have made.
func (d *device) takeGiven(ctx context.Context, ln net.Listener) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return fmt.Errorf("carriers of others: %w", errors.Join(ctx.Err(), err))
		}
		calls.Go(func() {
			defer func() { _ = conn.Close() }() // the exchange is complete
			call, cancel := context.WithTimeout(ctx, making)
			defer cancel()
			defer interrupt(call, conn)()
			if err := d.welcome(conn.(*net.UnixConn)); err != nil { //nolint:forcetypeassert // its listener is one of unix
				d.log.Debug().Err(err).Msg("carrier not taken")
			}
		})
	}
}

// welcome takes one carrier, if its other end is in the book.
func (d *device) welcome(c *net.UnixConn) error {
	var p *port
	_, fd, err := receive(c, func(want carrier) (err error) {
		p, err = d.portFor(want)
		return err
	})
	if err == nil {
		d.carry(p, fd)
	}
	return err
}

// receive takes a connection that the daemon offers, unless refuse returns an error.
func receive(c *net.UnixConn, refuse func(carrier) error) (want carrier, fd int, err error) {
	if _, err := hear(c, &want); err != nil {
		return want, -1, err
	}
	err = refuse(want)
	if err := errors.Join(err, say(c, answerOf(err), -1)); err != nil {
		return want, -1, err
	}
	if fd, err = hear(c, &carrier{}); err != nil || fd < 0 {
		return want, -1, errors.Join(errors.New("no connection came"), err)
	}
	return want, fd, nil
}

// portFor finds the port of a carrier that another pod has made. A pod of an older
// incarnation is not in the book.
func (d *device) portFor(want carrier) (*port, error) {
	d.mu.Lock()
	self, id := d.now.Self, d.now.Job
	d.mu.Unlock()
	if want.Job != id {
		return nil, fmt.Errorf("carrier of job %v, not %v", want.Job, id)
	}
	from, err := parseMAC(want.From)
	if err != nil {
		return nil, err
	}
	ports := *d.ports.Load()
	if p := ports[from]; p != nil && want.To == self.MAC {
		return p, nil
	}
	return nil, fmt.Errorf("%s to %s: this is %s, which knows %d others, not that one", want.From, want.To, self.MAC, len(ports))
}
