package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"sync"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/gate"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/lamd/peer/frames"
)

// Link is the link of this process' pod (package nodelink). Safe for concurrent
// use.
type Link struct {
	Aliases []string // further names for the pod's address, see nodelink.MakeAliases; set them before Connect

	self  job.PodAddress
	ready bool
	carry frames.Config
	gate  *os.File // kept open: closing it ends the way to the outside; nil for none

	made chan *frames.Keeper // the switch of a TAP link, for Run

	mu     sync.Mutex // guards below, and the order of changes
	book   []job.PodAddress
	keeper *frames.Keeper
	opened bool  // the gate was opened, or cannot be
	shut   error // why it cannot be opened
	// state numbers the changes of the link; it is negative while the link is down.
	state int
}

// NewLink returns the link of pod self among the pods of book. With ready, the link was made and
// configured elsewhere, and can only be cut. carry configures a TAP link; out is the way to the
// outside (gate.Open), nil for none.
func NewLink(self job.PodAddress, book []job.PodAddress, ready bool, carry frames.Config, out *os.File) *Link {
	return &Link{self: self, book: book, ready: ready, carry: carry, gate: out, made: make(chan *frames.Keeper, 1)}
}

// Assume gives a link that was never connected its addresses.
func (l *Link) Assume(self job.PodAddress, book []job.PodAddress) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.self, l.book = self, book
}

// Run keeps what the link needs until ctx ends: the switch of a TAP link.
//
// Expected errors: those of frames.Keeper; the pod has no network then.
func (l *Link) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case k := <-l.made:
		return k.Run(ctx)
	}
}

// makeTap makes a TAP link and starts its switch, once. Precondition: mu is held.
func (l *Link) makeTap() error {
	if l.keeper != nil {
		return nil
	}
	tap, err := nodelink.MakeTap()
	if err != nil {
		return err
	}
	if l.keeper, err = frames.Keep(l.carry, tap, l.self, l.book); err != nil {
		return err
	}
	l.made <- l.keeper
	return nil
}

// Connect configures the link that is called name, for the first time or after
// Cut; "" is none. A link called nodelink.Tap is made first.
//
// Expected errors: those of nodelink.Inside and nodelink.MakeTap. Without a way out the
// pod runs all the same.
func (l *Link) Connect(name string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.ready || name == "":
		return nil
	case name == nodelink.Tap:
		if err := l.makeTap(); err != nil {
			return err
		}
	case name != nodelink.Name:
		return fmt.Errorf("link is called %q, want %q", name, nodelink.Name)
	}
	if err := nodelink.Inside(l.self, l.book); err != nil {
		return err
	}
	if err := nodelink.MakeAliases(l.Aliases, l.self.IP); err != nil {
		l.carry.Log.Warn().Err(err).Msg("the pod lacks interface names of its host")
	}
	l.Aliases = nil
	l.changed(true)
	l.openGate()
	return nil
}

// openGate opens the way to the outside, once. Precondition: mu is held.
func (l *Link) openGate() {
	if l.gate == nil || l.opened {
		return
	}
	l.opened = true
	out, err := nodelink.MakeWayOut(l.self.IP)
	if err == nil {
		err = gate.Open(l.gate, out, l.self.IP)
	}
	l.shut = err
}

// changed records a change of the link. Precondition: mu is held.
func (l *Link) changed(up bool) {
	l.state = max(l.state, -l.state) + 1
	if !up {
		l.state = -l.state
	}
}

// place returns the addresses of this pod and the others. state is positive while the pod is
// connected, and differs after every change.
func (l *Link) place() (self job.PodAddress, book []job.PodAddress, state int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.self, l.book, l.state
}

// Book returns the address book, which the caller must not change.
func (l *Link) Book() []job.PodAddress {
	_, book, _ := l.place()
	return book
}

// Join implements socket.Hosts.
//
// Expected errors: those of frames.Keeper; one that says that the link is not a TAP link (other
// links are nearly as fast as the hosts' own network).
func (l *Link) Join(ctx context.Context, pod netip.Addr, name string) (int, error) {
	l.mu.Lock()
	keeper := l.keeper
	l.mu.Unlock()
	if keeper == nil {
		return -1, errors.New("the network of the cluster is not " + nodelink.Tap)
	}
	return keeper.Join(ctx, pod, name)
}

// Cut stops all packets from leaving the pod, whatever its processes do.
//
// Expected errors: those of nodelink.CutOff.
func (l *Link) Cut() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed(false)
	return nodelink.CutOff()
}

// Move takes the new places of the pods; an empty book changes nothing.
//
// Expected errors: those of nodelink.Neighbours and frames.Keeper.
func (l *Link) Move(book []job.PodAddress) error {
	if len(book) == 0 {
		return nil
	}
	if keeper := l.remember(book); keeper != nil {
		if err := keeper.Tell(book); err != nil { // not under mu: Cut never waits for a switch
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ready {
		return nil
	}
	l.changed(l.state > 0)
	return nodelink.Neighbours(l.self, l.book)
}

func (l *Link) remember(book []job.PodAddress) *frames.Keeper {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.book = book
	return l.keeper
}
