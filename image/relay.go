package image

import (
	"context"
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

// travelBytes is how much of a file is sent or received at a time: a multiple of the page
// size, enough to keep a disk busy, and little enough to stay in the cache of a core.
const travelBytes = 1 << 20

// relayBuffers is how many pieces are under way: one is read, one is used, and the rest evens out their pace.
const relayBuffers = 4

// relay passes all of src to use, in pieces of travelBytes of which only the last is shorter, so that disk and
// network work at the same time. The pieces are aligned for O_DIRECT. expect is the likely length of src.
//
// src is read by the caller's goroutine and use is called by another; both have ended when relay returns.
func relay(ctx context.Context, src io.Reader, expect int64, use func([]byte) error) error {
	size, count := travelBytes, relayBuffers
	if expect < travelBytes {
		size, count = int(expect)/pageSize*pageSize+pageSize, 1
	}
	mem, err := aligned(size * count)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(mem) }() // cannot fail for a mapping of ours
	empty, full := make(chan []byte, count), make(chan []byte, count)
	for i := range count {
		empty <- mem[i*size : (i+1)*size]
	}
	var unused error
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b := range full {
			if unused = use(b); unused != nil {
				return
			}
			empty <- b[:size]
		}
	}()
	for err == nil {
		select {
		case b := <-empty:
			var n int
			if n, err = fill(ctx, src, b); n > 0 {
				full <- b[:n]
			}
		case <-done:
			return unused
		}
	}
	close(full)
	if <-done; unused != nil || errors.Is(err, io.EOF) {
		return unused
	}
	return err
}

// fill reads until b is full. The error is io.EOF at the end of src, also at a premature one.
func fill(ctx context.Context, src io.Reader, b []byte) (int, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	n, err := io.ReadFull(src, b)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF
	}
	return n, err
}
