package pty

import (
	"errors"

	"golang.org/x/sys/unix"
)

// How much output a terminal holds depends on the sizes of the writes. The master has a queue of fixed
// size. Behind it, a write that does not fit into the last buffer gets a new one of twice its size, until
// the buffers exceed a limit; one that is partly read counts in full. The smallest buffers are kept for
// reuse, which the limit does not restrict.
const (
	masterQueue = 4095
	smallWrite  = 256  // fills half of the smallest buffer
	largeWrite  = 1792 // fills half of the largest
	bufferLimit = 16 << 10
)

// writeOutput puts data into the empty output queue. The output of a terminal that was nearly full is
// packed as densely as any program could have done.
func (p *pair) writeOutput(data []byte) error {
	if len(data) <= bufferLimit/2 {
		return write(p.side, data)
	}
	if err := p.prepareBuffers(); err != nil {
		return err
	}
	for at := 0; at < len(data); {
		piece := data[at:min(len(data), at+pieceAt(at))]
		err := await(func() (bool, error) {
			n, err := p.offer(piece)
			at += n
			return n > 0, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pieceAt returns the size of the write at an offset of the output: medium buffers reach the limit
// exactly, a large one exceeds it, and the reused small ones follow.
func pieceAt(at int) int {
	switch behind := at - masterQueue; {
	case behind < 0 || behind >= bufferLimit+2*largeWrite:
		return smallWrite - (at+1)%smallWrite
	case behind < bufferLimit:
		return 2 * smallWrite
	}
	return largeWrite
}

// prepareBuffers makes the kernel allocate all the small buffers that it will. It uses up the last one
// and a byte of the next, so that a buffer ends where the master's queue does. The output queue is empty
// before and after.
func (p *pair) prepareBuffers() (err error) {
	for range 2 { // the first time, a large buffer may still count
		for n, filler := 1, make([]byte, smallWrite); n > 0 && err == nil; {
			n, err = p.offer(filler)
		}
		if _, derr := drain(p.master); err != nil || derr != nil {
			return errors.Join(err, derr)
		}
	}
	if err := write(p.side, []byte{0}); err != nil {
		return err
	}
	_, err = drain(p.master)
	return err
}

// offer writes as much of data to the terminal as it takes now.
func (p *pair) offer(data []byte) (int, error) {
	for {
		n, err := unix.Write(p.side, data)
		if errors.Is(err, unix.EAGAIN) {
			return 0, nil
		}
		if !errors.Is(err, unix.EINTR) {
			return max(0, n), err
		}
	}
}
