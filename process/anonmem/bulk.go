// Package anonmem is the large anonymous memory of a pod's processes, which a pod on standby holds ahead of a
// recovery or a move: which mappings count, how a running pod describes them, and how their pages travel.
// Everything else of a pod is small or tied to files, and comes from an image when the standby takes over.
package anonmem

import (
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// minBytes is the size from which a mapping is worth holding ahead.
const minBytes = 1 << 20

// Is reports whether a mapping is bulk: private, anonymous, writable and large, and neither locked nor sealed.
func Is(m *image.Mapping) bool {
	fixed := func(flag string) bool { return flag == "lo" || flag == "lf" || flag == "sl" }
	return (m.Kind == image.MapAnon || m.Kind == image.MapHeap) && m.Gone == nil && m.Object == 0 && !m.Shared && !m.Grows &&
		m.Prot == unix.PROT_READ|unix.PROT_WRITE && m.End-m.Start >= minBytes && !slices.ContainsFunc(m.Advice, fixed)
}

// Ranges returns the addresses of the bulk among maps, ascending.
func Ranges(maps []image.Mapping) (out []kernel.Range) {
	for i := range maps {
		if m := &maps[i]; Is(m) {
			out = append(out, kernel.Range{Start: m.Start, End: m.End})
		}
	}
	return kernel.Joined(out)
}

// Version names the contents of a pod's bulk at one moment; "" is none.
type Version string

// OfEpoch is the Version at the freeze of an epoch.
func OfEpoch(e job.Epoch) Version { return Version("epoch " + strconv.FormatUint(uint64(e), 10)) }

// Pages are ascending lists of addresses, by the pid that a process has in its pod.
type Pages map[int][]kernel.Range

// Bytes is the size of all pages.
func (p Pages) Bytes() (n int64) {
	for _, list := range p {
		n += kernel.Total(list)
	}
	return n
}

// Outline describes a pod's bulk at one moment, and how it differs from an earlier one.
type Outline struct {
	Version Version `json:"version"`
	Base    Version `json:"base"`
	// Shape has the clocks, the ranks, and the processes with their programs and mappings.
	Shape   *image.Manifest `json:"shape"`
	Present Pages           `json:"present"` // the others are zero
	Same    Pages           `json:"same"`    // known not to have changed since Base
}

// Want asks for pages of an Outline.
type Want struct {
	Version Version `json:"version"`
	Pages   Pages   `json:"pages"`
	// Warm says that the standby has memory for nearly all of them already. Otherwise even outdated pages are
	// worth sending while the ranks run, as the first write to a page takes longest.
	Warm bool `json:"warm,omitempty"`
}
