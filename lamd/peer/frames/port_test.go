package frames

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// carrierPair returns both ends of a TCP connection with small buffers.
func carrierPair(t *testing.T) (ours int, theirs *net.TCPConn) {
	t.Helper()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	c, err := net.Dial("tcp4", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }() // a copy lives on
	s, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	f, err := c.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if ours, err = unix.Dup(int(f.Fd())); err != nil {
		t.Fatal(err)
	}
	return ours, s.(*net.TCPConn)
}

// frame makes frame number n of a size that only n decides.
func frame(n int) []byte {
	r := rand.New(rand.NewPCG(uint64(n), 1))
	b := make([]byte, lengthSize+minFrame+r.IntN(maxFrame-minFrame))
	binary.BigEndian.PutUint32(b, uint32(len(b)-lengthSize))
	binary.BigEndian.PutUint32(b[lengthSize:], uint32(n))
	for i := lengthSize + 4; i < len(b); i++ {
		b[i] = byte(n + i)
	}
	return b
}

// Whatever becomes of carriers, only whole frames arrive, each once and in order; and
// none is missing while the other end reads and the carrier lasts.
func TestPort(t *testing.T) {
	p := newPort(job.PodAddress{Pod: 1}, mac{2})
	next, lost := 0, 0
	deliver := func(got []byte) error {
		n := int(binary.BigEndian.Uint32(got))
		if want := frame(n)[lengthSize:]; !bytes.Equal(got, want) {
			t.Errorf("frame %d of %d bytes is damaged", n, len(want))
		}
		if n < next {
			t.Errorf("frame %d after %d", n, next-1)
		}
		lost += n - next
		next = n + 1
		return nil
	}
	sent := 0
	send := func(n int) {
		for range n {
			p.send(frame(sent))
			sent++
		}
	}
	send(20) // they wait for the first carrier
	for round := range 4 {
		fd, theirs := carrierPair(t)
		back, done := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(back)
			_ = p.attach(fd, func([]byte) error { return nil })
		}()
		far, err := theirs.File()
		if err != nil {
			t.Fatal(err)
		}
		if err := unix.SetNonblock(int(far.Fd()), false); err != nil {
			t.Fatal(err)
		}
		start := make(chan struct{})
		go func() {
			defer close(done)
			<-start
			_ = read(int(far.Fd()), deliver)
		}()
		for p.apart(0) != "" {
			time.Sleep(time.Millisecond)
		}
		if round%2 == 1 {
			send(400) // more than fits: the reader is late
		}
		close(start)
		send(100)
		if round == 0 {
			p.mu.Lock()
			for !p.flush() {
				p.full = false
			}
			p.mu.Unlock()
		}
		// The carrier breaks in the middle of whatever is on its way.
		_ = unix.Shutdown(fd, unix.SHUT_RDWR)
		<-back
		<-done
		_ = far.Close()
		if round == 0 && (lost > 0 || next != sent) {
			t.Errorf("%d frames lost, %d of %d arrived", lost, next, sent)
		}
	}
	if next < 300 {
		t.Errorf("the last frame that arrived is %d of %d", next-1, sent)
	}
}

// The way of a frame costs no memory.
func TestSendAllocatesNothing(t *testing.T) {
	fd, theirs := carrierPair(t)
	p := newPort(job.PodAddress{Pod: 1}, mac{2})
	go func() { _ = p.attach(fd, func([]byte) error { return nil }) }()
	go func() {
		b := make([]byte, 1<<20)
		for {
			if _, err := theirs.Read(b); err != nil {
				return
			}
		}
	}()
	for p.apart(0) != "" {
		time.Sleep(time.Millisecond)
	}
	f := frame(1)
	if n := testing.AllocsPerRun(200, func() { p.send(f) }); n > 0 {
		t.Errorf("%v allocations for a frame", n)
	}
	p.end()
}
