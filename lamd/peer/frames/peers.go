package frames

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
)

// called is the name of the connections of Peers.Call.
const called = "call"

// Peers makes the direct connections of a pod that has no link and no switch. Safe for concurrent use.
type Peers struct {
	direct *direct
	log    zerolog.Logger
}

// NewPeers listens for the connections of other pods. answer gets those of their Call, which it has to close, and must
// not wait. Run must follow.
//
// Expected errors: those of listen(2).
func NewPeers(c Config, self job.PodAddress, book []job.PodAddress, answer func(from job.PodAddress, fd int)) (*Peers, error) {
	d, err := newDirect(c, self, book)
	if err != nil {
		return nil, fmt.Errorf("frames: %w", err)
	}
	d.answer = answer
	return &Peers{direct: d, log: c.Log}, nil
}

// Run takes connections until ctx ends.
func (p *Peers) Run(ctx context.Context) error {
	return accept(ctx, p.direct.ln, p.direct.welcome, p.log)
}

// Tell replaces the address book.
func (p *Peers) Tell(book []job.PodAddress) { p.direct.tell(book) }

// Join is Keeper.Join.
func (p *Peers) Join(ctx context.Context, pod netip.Addr, name string) (int, error) {
	return p.direct.join(ctx, pod, name)
}

// Call is Join with one build of a pod, which need not ask for the connection.
func (p *Peers) Call(ctx context.Context, pod job.PodAddress) (int, error) {
	return p.direct.make(ctx, pod, called)
}
