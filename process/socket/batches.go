package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"
)

// greeting is the first message between two pods.
type greeting struct {
	Names uint64 // a hash of the names of all moves
	Batch int    // how many sockets the pod borrows at a time
}

var errOtherConnections = errors.New("the two pods have different connections with each other")

// greet makes the connection of the talk, and returns its moves in the batches that the other pod has, too.
func (t *talk) greet(ctx context.Context) ([][]*transfer, error) {
	t.hangUp()
	fd, err := t.set.streams.hosted.join(ctx, t.pod, t.name)
	if err == nil {
		err = t.over(fd)
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(t.moves, func(a, b *move) int { return strings.Compare(a.name, b.name) })
	mine := greeting{Batch: t.set.files.Batch() / 2} // both ends may be in this pod
	all := make([]*transfer, len(t.moves))
	for i, m := range t.moves {
		mine.Names, all[i] = xxh3.HashStringSeed(m.name, mine.Names), &transfer{move: m, files: t.set.files}
	}
	theirs, err := exchangeValue(ctx, t, mine)
	if err != nil {
		return nil, err
	}
	if theirs.Names != mine.Names || theirs.Batch < 1 {
		return nil, errOtherConnections
	}
	return slices.Collect(slices.Chunk(all, min(mine.Batch, theirs.Batch))), nil
}

// leads reports whether this end of a talk with a side goes first. Exactly one does.
func (s side) leads(h *Hosted) bool { return h.self.Less(s.pod) || s.higher }

// withBatch calls fn once both pods have borrowed the sockets of a batch. The pod with the lower address borrows first, so
// a pod that holds descriptors waits only for those of a higher one, and no cycle can form. The last answer is awaited
// within bound, as the other pod may have begun.
func (t *talk) withBatch(ctx, bound context.Context, batch []*transfer, fn func() error) error {
	if !t.leads {
		if _, err := exchangeValue(ctx, t, true); err != nil {
			return err
		}
	}
	return t.set.files.With(ctx, filesOf(batch), func() (err error) {
		if t.leads {
			_, err = exchangeValue(ctx, t, true)
		}
		if err = errors.Join(err, context.Cause(ctx)); err == nil {
			_, err = exchangeValue(bound, t, true)
		}
		if err != nil {
			return err
		}
		return fn()
	})
}

// exchangeList exchanges one value for each end of a batch.
func exchangeList[T any](ctx context.Context, t *talk, mine []T) ([]T, error) {
	theirs, err := exchangeValue(ctx, t, mine)
	if err == nil && len(theirs) != len(mine) {
		err = fmt.Errorf("%w: %d in a batch of %d", errOtherConnections, len(theirs), len(mine))
	}
	return theirs, err
}

// isSelf reports whether an address is one of this pod.
func (h *Hosted) isSelf(a netip.Addr) bool { return a == h.self || a.IsLoopback() }

// join is Hosts.Join, also for the two ends of a connection within the pod.
func (h *Hosted) join(ctx context.Context, pod netip.Addr, name string) (int, error) {
	if !h.isSelf(pod) {
		return h.hosts.Join(ctx, pod, name)
	}
	mine := make(chan int)
	theirs, second := h.meetings.LoadOrStore(name, mine)
	if !second {
		defer h.meetings.CompareAndDelete(name, mine)
		select {
		case fd := <-mine:
			return fd, nil
		case <-ctx.Done():
			return -1, context.Cause(ctx)
		}
	}
	client, server, err := loopbackPair(h.sys, 0)
	if err != nil {
		return -1, err
	}
	select {
	case theirs.(chan int) <- server: //nolint:forcetypeassert // the map has nothing else
		return client, nil
	case <-ctx.Done():
		return -1, errors.Join(context.Cause(ctx), h.sys.Close(client), h.sys.Close(server))
	}
}
