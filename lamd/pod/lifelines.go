package pod

import (
	"context"
	"errors"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/liveness"
	"github.com/lampause/lampause/lamd/pod/launch"
)

// newLifelines returns the lifelines of a pod. Only a hostLink connects them.
func newLifelines(pod job.PodIndex, link podLink, holds func() *launch.Holds, log zerolog.Logger) *liveness.Set {
	stop := func() {
		if err := holds().Take(context.Background(), launch.ByPeer); err != nil && !errors.Is(err, launch.ErrGone) {
			log.Warn().Err(err).Msg("ranks got no signal after the end of another pod")
		}
	}
	return liveness.New(liveness.Config{Pod: pod, Join: link.Join, Log: log, Stop: stop, Continue: func() { holds().Drop(launch.ByPeer) }})
}

// hostLink is a link in the hosts' network, whose lifelines follow its address book.
type hostLink struct {
	podLink
	lifelines *liveness.Set
	rebuilt   bool // the other pods learn of this one only when it is restored
}

// Connect implements podLink.
func (l hostLink) Connect(name string) error {
	if err := l.podLink.Connect(name); err != nil || name == "" || l.rebuilt {
		return err
	}
	return l.lifelines.Follow(l.Book())
}

// Move implements podLink.
func (l hostLink) Move(book []job.PodAddress) error {
	if err := l.podLink.Move(book); err != nil {
		return err
	}
	return l.lifelines.Follow(l.Book())
}

// Run implements podLink. ctx ends as soon as pod-init has, and the other pods are told at once.
func (l hostLink) Run(ctx context.Context) error {
	context.AfterFunc(ctx, func() { l.lifelines.Announce(context.WithoutCancel(ctx)) })
	return l.podLink.Run(ctx)
}
