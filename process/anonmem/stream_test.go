package anonmem

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// memories are the address spaces of two processes.
type memories [2][]byte

func (m memories) read(pid int, local [][]byte, remote []kernel.Range) error {
	for i, r := range remote {
		copy(local[i], m[pid][r.Start:r.End])
	}
	return nil
}

func (m memories) write(pid int, local [][]byte, remote []kernel.Range) error {
	for i, r := range remote {
		copy(m[pid][r.Start:r.End], local[i])
	}
	return nil
}

const testBytes = 3 << 20

func empty() memories { return memories{make([]byte, testBytes), make([]byte, testBytes)} }

// sample returns memory, some of its pages, and the memory with only those.
func sample(seed byte) (from memories, pages Pages, want memories) {
	source := rand.NewChaCha8([32]byte{seed})
	r := rand.New(source)
	from, pages, want = empty(), Pages{}, empty()
	for pid := range from {
		_, _ = source.Read(from[pid]) // it cannot fail
		longest := []uint64{1, 400}[pid]
		for at := uint64(0); at < testBytes; {
			end := min(at+(1+r.Uint64N(longest))*image.PageSize, testBytes)
			pages[pid] = append(pages[pid], kernel.Range{Start: at, End: end})
			copy(want[pid][at:end], from[pid][at:end])
			at = end + (1+r.Uint64N(2))*image.PageSize
		}
	}
	return from, pages, want
}

func TestStreamCarriesExactlyThePages(t *testing.T) {
	for seed := range byte(4) {
		from, pages, want := sample(seed)
		var wire bytes.Buffer
		if err := Send(t.Context(), &wire, pages, from.read); err != nil {
			t.Fatal(err)
		}
		wire.WriteString("next")
		got := empty()
		if err := Receive(t.Context(), &wire, got.write); err != nil || wire.String() != "next" {
			t.Fatalf("%v, with %d bytes left", err, wire.Len())
		}
		if !bytes.Equal(got[0], want[0]) || !bytes.Equal(got[1], want[1]) {
			t.Errorf("seed %d: other memory arrived", seed)
		}
	}
}

func TestDamageIsNeverStored(t *testing.T) {
	from, pages, _ := sample(1)
	var wire bytes.Buffer
	if err := Send(t.Context(), &wire, pages, from.read); err != nil {
		t.Fatal(err)
	}
	intact := func(pid int, local [][]byte, remote []kernel.Range) error {
		for i, r := range remote {
			if !bytes.Equal(local[i], from[pid][r.Start:r.End]) {
				t.Fatalf("wrong bytes at %x", r.Start)
			}
		}
		return nil
	}
	all := wire.Bytes()
	for _, at := range []int{0, 8, 12, 15, 16, 23, 24, 31, 5000, len(all) / 2, len(all) - headBytes, len(all) - 1} {
		all[at] ^= 0x40
		if err := Receive(t.Context(), bytes.NewReader(all), intact); !errors.Is(err, image.ErrCorrupt) {
			t.Errorf("byte %d flipped: %v", at, err)
		}
		all[at] ^= 0x40
		if Receive(t.Context(), bytes.NewReader(all[:at]), intact) == nil {
			t.Errorf("a stream of %d bytes is whole", at)
		}
	}
}

func TestPassedMemoryIsLeftOut(t *testing.T) {
	from, pages, want := sample(2)
	var wire bytes.Buffer
	got := empty()
	err := Send(t.Context(), &wire, pages, func(pid int, local [][]byte, remote []kernel.Range) error {
		if pid == 0 {
			return ErrPassed
		}
		return from.read(pid, local, remote)
	})
	if err = errors.Join(err, Receive(t.Context(), &wire, got.write)); err != nil || !bytes.Equal(got[0], empty()[0]) || !bytes.Equal(got[1], want[1]) {
		t.Errorf("%v, or other memory arrived", err)
	}
}
