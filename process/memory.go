package process

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/placement"
	"github.com/lampause/lampause/process/ptrace"
)

// Memory writes the contents of private mappings. It may be used from several
// goroutines.
type Memory struct {
	f       *ptrace.Frozen
	maps    []image.Mapping
	nodes   placement.Runs
	compare bool
	always  []kernel.Range // see Overwrite
}

// NewMemory returns the memory of f, whose mappings are those of want. If shares is set, f may
// share pages with another process after a fork: equal pages are then not written and stay shared.
//
// Expected errors: those of ptrace.Frozen.OpenMem.
func NewMemory(f *ptrace.Frozen, want *image.Process, shares bool) (*Memory, error) {
	return &Memory{f: f, maps: want.Maps, nodes: placement.Of(want.Placement), compare: shares}, f.OpenMem()
}

// Overwrite makes Write store the pages in the ascending ranges even if they are equal.
func (m *Memory) Overwrite(ranges []kernel.Range) { m.always = ranges }

func (m *Memory) overwrites(addr uint64) bool {
	i := sort.Search(len(m.always), func(i int) bool { return m.always[i].End > addr })
	return i < len(m.always) && m.always[i].Contains(addr)
}

// Write stores whole pages at addr. Pages that the process itself may not write are compared
// first, as they have rarely changed. New pages come from the NUMA nodes that they were on.
func (m *Memory) Write(addr uint64, data []byte) error { return m.nodes.Write(addr, data, m.write) }

func (m *Memory) write(addr uint64, data []byte) error {
	for len(data) > 0 {
		v := m.at(addr)
		if v == nil {
			return fmt.Errorf("page %x is in no mapping", addr)
		}
		n := min(uint64(len(data)), v.End-addr)
		var err error
		if v.Prot&unix.PROT_WRITE != 0 && !m.compare {
			err = m.f.WriteMem(addr, data[:n])
		} else {
			err = m.writeChanged(addr, data[:n])
		}
		if err != nil {
			return err
		}
		addr, data = addr+n, data[n:]
	}
	return nil
}

// at returns the mapping that contains addr, or nil.
func (m *Memory) at(addr uint64) *image.Mapping { return mappingAt(m.maps, addr) }

func mappingAt(maps []image.Mapping, addr uint64) *image.Mapping {
	i := sort.Search(len(maps), func(i int) bool { return maps[i].End > addr })
	if i == len(maps) || maps[i].Start > addr {
		return nil
	}
	return &maps[i]
}

// writeChanged writes the pages that differ.
func (m *Memory) writeChanged(addr uint64, data []byte) error {
	const most = 16 * image.PageSize // read at a time
	have := make([]byte, min(most, len(data)))
	for ; len(data) > 0; addr, data = addr+uint64(len(have)), data[len(have):] {
		have = have[:min(most, len(data))]
		if err := m.f.ReadForce(addr, have); err != nil {
			return err
		}
		for at := 0; at < len(have); at += image.PageSize {
			page := data[at : at+image.PageSize]
			if bytes.Equal(have[at:at+image.PageSize], page) && !m.overwrites(addr+uint64(at)) {
				continue
			}
			if err := m.f.WriteForce(addr+uint64(at), page); err != nil {
				return err
			}
		}
	}
	return nil
}

// Zero clears the parts of r that are mapped from files: other new memory is
// zero.
func (m *Memory) Zero(r image.Run) error {
	for i := range m.maps {
		v := &m.maps[i]
		if v.Kind != image.MapPrivate || v.End <= r.Addr || v.Start >= r.End() {
			continue
		}
		from, to := max(v.Start, r.Addr), min(v.End, r.End())
		zeroes := make([]byte, min(to-from, image.MaxRunBytes))
		for ; from < to; from += uint64(len(zeroes)) {
			if err := m.Write(from, zeroes[:min(to-from, uint64(len(zeroes)))]); err != nil {
				return err
			}
		}
	}
	return nil
}

// Drop makes the process discard pages: afterwards they are zero, or as in their file.
//
// Expected errors: those of ptrace.Batch.Run.
func (m *Memory) Drop(ctx context.Context, list []kernel.Range) error {
	b := m.f.Batch(m.f.Leader())
	var unlocked []*image.Mapping
	for _, r := range list {
		for r.Start < r.End {
			v := m.at(r.Start)
			if v == nil {
				return fmt.Errorf("page %x is in no mapping", r.Start)
			}
			end := min(r.End, v.End)
			how := uint64(unix.MADV_DONTNEED)
			if lock := lockOf(v.Advice); lock != "" && kernel.DontneedLocked.Available() {
				how = unix.MADV_DONTNEED_LOCKED
			} else if lock != "" && !slices.Contains(unlocked, v) {
				unlocked = append(unlocked, v)
				lockMemory(b, v.Start, v.End-v.Start, "")
			}
			b.Call(unix.SYS_MADVISE, r.Start, end-r.Start, how)
			r.Start = end
		}
	}
	if err := b.Run(ctx); err != nil || len(unlocked) == 0 {
		return err
	}
	for _, v := range unlocked {
		lockMemory(b, v.Start, v.End-v.Start, lockOf(v.Advice))
	}
	return b.RunAll(ctx) // mlock fails for pages that it cannot load, and locks the mapping all the same
}

// Guard replaces the guard pages in now with those in want.
//
// Expected errors: those of ptrace.Batch.Run; EINVAL before Linux 6.13.
func (m *Memory) Guard(ctx context.Context, now, want []image.Range) error {
	const install, remove = 102, 103 // MADV_GUARD_INSTALL, MADV_GUARD_REMOVE
	if slices.Equal(now, want) {
		return nil
	}
	b := m.f.Batch(m.f.Leader())
	for _, r := range now {
		b.Call(unix.SYS_MADVISE, r.Start, r.End-r.Start, remove)
	}
	for _, r := range want {
		b.Call(unix.SYS_MADVISE, r.Start, r.End-r.Start, install)
	}
	if err := b.Run(ctx); err != nil {
		return fmt.Errorf("guard pages: %w", err)
	}
	return nil
}
