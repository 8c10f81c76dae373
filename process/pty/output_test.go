package pty

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// TestFullOutput: a terminal that writes of any size have filled keeps every byte over a capture.
func TestFullOutput(t *testing.T) {
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	p, err := enter(kernel.New(nil), master, -1, &image.PtyEnd{Locked: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(p.leave(), unix.Close(master)) })
	p.set.Oflag &^= unix.OPOST
	if err := p.with(&p.set); err != nil {
		t.Fatal(err)
	}
	source := rand.NewChaCha8([32]byte{})
	rnd := rand.New(source)
	var queued []byte
	for round := range 60 {
		for n := 1; n > 0; {
			data := make([]byte, 1+rnd.IntN(200<<(round%6)))
			_, _ = source.Read(data) // never fails
			if n, err = p.offer(data); err != nil {
				t.Fatal(err)
			}
			queued = append(queued, data[:n]...)
		}
		var e image.PtyEnd
		if err := errors.Join(p.take(&e), p.give(&e)); err != nil || !bytes.Equal(e.Output, queued) {
			t.Fatalf("round %d: captured %d of %d bytes: %v", round, len(e.Output), len(queued), err)
		}
		for range rnd.IntN(4) {
			n, err := unix.Read(master, make([]byte, 1+rnd.IntN(2000)))
			if err != nil {
				t.Fatal(err)
			}
			queued = queued[n:]
		}
	}
}
