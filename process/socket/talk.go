package socket

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/progress"
)

// talk is the exchange of Settle with one other pod, over a dedicated connection. Both ends do the
// same:
//
//	names of the moves that I am ready for  ->  <-  those of the other
//	"still here"                            ->  <-
//	------- agreed: a failure tears from here on -------
//	bytes that I have taken out             ->  <-  bytes that I write again
//	deep connections that lack room         ->  <-  (in rounds; see refill)
//
// An end that fails before that line has changed nothing, and sends no bytes. Without those bytes
// the other end does not finish either, so no process goes on with half a move. The second message
// keeps a late pod from agreeing with one that has already left.
type talk struct {
	set   *Set
	pod   netip.Addr
	name  string
	moves []*move // after run: those that were carried out
	made  []int   // sockets of the host

	leads    bool // of a Hosted pod; see side.leads
	promotes bool // some moves are to new connections
	deep     bool // this host permits deep connections

	line net.Conn
	in   *gob.Decoder
	out  *gob.Encoder
}

// word is a message of a talk: bytes by the names of moves.
type word map[string][]byte

// run carries out the exchange. The agreed work is done within bound.
//
// Expected errors: those of Settle.
func (t *talk) run(ctx, bound context.Context) error {
	defer t.hangUp()
	if err := t.meet(ctx, bound); err != nil {
		i := slices.IndexFunc(t.moves, func(m *move) bool { return m.promoted != nil })
		moves := t.moves
		if t.moves = nil; i < 0 {
			t.set.streams.log.Warn().Err(err).Stringer("peer", t.pod).Msg("connections are not promoted at this checkpoint")
			return nil
		}
		return &Refusal{Obstacles: []Obstacle{{
			Rank: moves[i].rank, FD: moves[i].at, Flow: moves[i].flow(), Retry: true,
			Reason: "bytes in flight cannot be captured without the other pod: " + err.Error(),
		}}}
	}
	if len(t.moves) == 0 { // at both ends
		return nil
	}
	if err := t.carryOut(bound); err != nil {
		return fmt.Errorf("stream: %w: %v: %w", ErrTorn, t.pod, err)
	}
	return nil
}

func (t *talk) hangUp() {
	if t.line != nil {
		_ = t.line.Close() // everything needed was read
	}
}

// over makes a socket the connection of the talk, and closes fd.
func (t *talk) over(fd int) (err error) {
	f := os.NewFile(uintptr(fd), "talk")
	t.line, err = net.FileConn(f)
	t.in, t.out = gob.NewDecoder(t.line), gob.NewEncoder(t.line)
	return errors.Join(err, f.Close())
}

// meet agrees with the other pod on the moves.
func (t *talk) meet(ctx, bound context.Context) error {
	ctx, cancel := progress.WithTimeout(ctx, meeting)
	defer cancel()
	if err := t.join(ctx); err != nil {
		return err
	}
	ready := word{}
	for _, m := range t.moves {
		if m.host >= 0 {
			ready[m.name] = nil
		}
	}
	if t.deep {
		ready[offerDeep] = nil
	}
	theirs, err := t.exchange(ctx, ready)
	if err != nil {
		return err
	}
	_, deep := theirs[offerDeep]
	deep = deep && t.deep
	both := slices.DeleteFunc(slices.Clone(t.moves), func(m *move) bool {
		_, ok := theirs[m.name]
		return !ok || m.host < 0 || m.to != nil && !m.fits(deep)
	})
	for _, m := range both {
		if deep && m.to != nil && err == nil {
			err = m.deepen(t.set.streams.promoted)
		}
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	// After the second message, wait for the answer: the other pod may have agreed.
	if _, err := t.exchange(bound, word{}); err != nil {
		return err
	}
	t.moves = both
	return nil
}

// join makes the connection of the talk, and as many of the new ones as it can.
func (t *talk) join(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, joining)
	defer cancel()
	s := t.set.streams
	fd, err := s.promoted.join(ctx, t.pod, t.name)
	if err != nil {
		return err
	}
	t.deep = t.promotes && permitsDeep(s.sys, fd)
	if err := t.over(fd); err != nil {
		return err
	}
	var wg sync.WaitGroup
	var mu sync.Mutex // guards made and failed
	var failed error
	for _, m := range t.moves {
		if m.promoted != nil {
			continue
		}
		wg.Go(func() {
			fd, err := s.promoted.hosts.Join(ctx, t.pod, t.name+" "+m.name)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				t.made = append(t.made, fd)
				err = m.adopt(fd)
			}
			if err != nil {
				failed = err
			}
		})
	}
	if wg.Wait(); failed != nil {
		s.log.Warn().Err(failed).Stringer("peer", t.pod).Msg("some connections are not promoted at this checkpoint")
	}
	return nil
}

// carryOut has the bytes in flight of every move written again.
func (t *talk) carryOut(ctx context.Context) error {
	out := word{}
	for _, m := range t.moves {
		var err error
		if out[m.name], err = m.takeOut(ctx); err != nil {
			return fmt.Errorf("%s: %w", m.end.name(), err)
		}
	}
	back, err := t.exchange(ctx, out)
	if err != nil {
		return err
	}
	deep := map[string]*refill{}
	for _, m := range t.moves {
		bytes, err := m.again(back[m.name])
		if m.promotion().deep {
			deep[m.name] = &refill{move: m, left: bytes}
		} else if err == nil {
			err = m.putBack(ctx, bytes)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.end.name(), err)
		}
	}
	return t.refill(ctx, deep)
}

// exchange sends a message and receives that of the other pod concurrently, as either may be too
// large for the buffers. The talk is over after an error.
func (t *talk) exchange(ctx context.Context, mine word) (word, error) {
	return exchangeValue(ctx, t, mine)
}

func exchangeValue[T any](ctx context.Context, t *talk, mine T) (theirs T, err error) {
	interrupt := func() { _ = t.line.SetDeadline(time.Unix(1, 0)) }
	defer context.AfterFunc(ctx, interrupt)()
	said := make(chan error, 1)
	go func() { said <- t.out.Encode(mine) }()
	if err = t.in.Decode(&theirs); err != nil {
		interrupt()
	}
	return theirs, errors.Join(err, <-said)
}
