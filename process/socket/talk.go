package socket

import (
	"context"
	"encoding/gob"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"
)

// talk is the exchange of Settle or Restore with one other pod, over a dedicated connection. For each batch of moves, both
// ends do the same:
//
//	"I have borrowed the sockets"    ->  <-
//	------- agreed: a failure tears from here on -------
//	bytes that I have taken out      ->  <-  bytes that I write again
//	bytes that still lack room       ->  <-  (in rounds; see fill)
//
// An end that fails before that line has changed nothing, and sends no bytes. Without those bytes
// the other end does not finish either, so no process goes on with half a move.
type talk struct {
	set   *Set
	pod   netip.Addr
	name  string
	moves []*move
	leads bool // see side.leads

	line net.Conn
	in   *gob.Decoder
	out  *gob.Encoder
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

// exchangeValue sends a message and receives that of the other pod concurrently, as either may be too
// large for the buffers. The talk is over after an error.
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
