// Package snapshot captures the state of a pod's frozen processes at one epoch, and writes it as an image.
//
// A [Snapshot] is made by CaptureSend, CaptureRecv and Pair, or from an image by [Adopt]. It identifies processes,
// files and connections as they are on this machine, so a rollback tells it about those that it recreates.
// It knows nothing of phases or of other epochs.
package snapshot

import (
	"cmp"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// Snapshot is the state of all processes of a pod at an epoch. Set Tree and Memory, and call CaptureSend.
type Snapshot struct {
	Tree   *tree.Tree
	Memory *memory.Epoch

	Procs   []*Process
	Objects []*object.Object
	Scratch *scratch.Set   // may be nil
	Shared  image.Manifest // descriptions, places and all else but processes, objects and inputs
	Record  *socket.Record // nil without TCP
	paired  bool           // Record was completed by Pair
	root    string         // the pod's file tree, if there are containers
	births  births

	mu     sync.Mutex    // guards inputs
	inputs []image.Input // once it is written
}

// Manifest returns the snapshot in the form of an image. It shares memory with s.
func (s *Snapshot) Manifest() *image.Manifest {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.Shared
	m.Processes, m.Objects, m.Inputs = nil, nil, s.inputs
	for _, c := range s.Procs {
		m.Processes = append(m.Processes, c.Image)
	}
	for _, o := range s.Objects {
		m.Objects = append(m.Objects, o.Object)
	}
	return &m
}

// describe turns the inventory of descriptors into the vocabulary of images.
func (s *Snapshot) describe(t *fdtable.Table) {
	s.Shared.Descriptions = t.Describe(s.images())
	s.noteParents()
}

// noteParents sets the parents in the images of the processes.
func (s *Snapshot) noteParents() {
	inner := map[int]int{}
	for _, c := range s.Procs { // parents first
		q := s.Tree.Known(c.PID)
		inner[c.PID], c.Image.PPID = c.Image.PID, inner[q.Parent]
		if q.Orphan {
			c.Image.PPID, c.Image.OrphanOf = 1, &c.Rank
		}
	}
}

// images returns the captured processes by our pids.
func (s *Snapshot) images() map[int]*image.Process {
	all := map[int]*image.Process{}
	for _, c := range s.Procs {
		all[c.PID] = &c.Image
	}
	return all
}

// Root returns the file tree of a live process of the snapshot.
func (s *Snapshot) Root() string {
	for _, c := range s.Procs {
		if s.Tree.Known(c.PID) != nil {
			return s.rootOf(c)
		}
	}
	return ""
}

// rootOf returns the file tree in which the paths of a process's image are valid.
func (s *Snapshot) rootOf(c *Process) string { return cmp.Or(s.root, procfs.Root(c.PID)) }
