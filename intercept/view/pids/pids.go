// Package pids gives a job's new processes ids that no other process of the node has, and lets kill(2) with signal 0 see
// the node's processes. Programs name files after their ids, and hold files by them.
//
// The process that has launched init occupies ids of the node with placeholders (Serve). At each fork, init makes one of
// them the next id of its own pid namespace, and releases it when that process has ended. A new thread would take the id,
// too, so only one clone(2) is under way at a time.
package pids

import (
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// patience bounds each wait for the node, or for an earlier clone(2). A process then gets the next free id.
const patience = time.Second

// Handler answers the calls that make processes or ask whether one lives. The zero value intercepts nothing.
type Handler struct {
	node  *node
	clone *turn

	mu      sync.Mutex
	foreign map[int]bool // ids that the job had before its restart
	ended   []int        // the latest ids that were released
	undrawn bool         // some process has an id that may be another's on the node
}

// Connect has the ids drawn by Serve. It precedes the start of the layer.
//
// Expected errors: those of kernel.OpenLastPID.
func (h *Handler) Connect(conn io.ReadWriter) (err error) {
	n := &node{conn: conn}
	if h.clone, err = newTurn(n, h.isForeign, h.watch); err == nil {
		h.node = n
	}
	return err
}

// Rules implements intercept.Handler.
func (h *Handler) Rules() []intercept.Rule {
	if h.node == nil {
		return nil
	}
	const negative = 1 << 31
	on, own := intercept.On, intercept.IsNot(ptrace.CloneMarkArg, ptrace.CloneMark)
	return []intercept.Rule{
		on(unix.SYS_CLONE, intercept.Has(0, unix.CSIGNAL|unix.CLONE_THREAD|unix.CLONE_VFORK), own), on(unix.SYS_CLONE3, own),
		on(arch.SysFork), on(arch.SysVfork), on(unix.SYS_KILL, intercept.Is(1, 0), intercept.Lacks(0, negative)),
	}
}

// Handle implements intercept.Handler.
func (h *Handler) Handle(c *intercept.Call) bool {
	var flags [1]uint64
	switch c.NR {
	case unix.SYS_KILL:
		return h.answerProbe(c)
	case unix.SYS_CLONE:
		flags[0] = c.Args[0]
	case unix.SYS_CLONE3:
		if c.ReadWords(0, flags[:]) != nil {
			return false
		}
	case arch.SysFork, arch.SysVfork:
	default:
		return false
	}
	// No EnsureProgress: the child would inherit the signal mask of a held caller.
	if flags[0]&unix.CLONE_THREAD != 0 {
		h.clone.beginThread(c.Thread.ID, c.Continue)
	} else {
		h.draw(c.Thread.ID, c.Continue)
	}
	return true
}

// Draw returns the id that the next fork of the calling thread of init gets, or 0 if that is just the next free one.
func (h *Handler) Draw() int {
	if h.node == nil {
		return 0
	}
	return h.draw(unix.Gettid(), func() {})
}

func (h *Handler) draw(tid int, proceed func()) int {
	id := h.clone.beginProcess(tid, proceed)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.undrawn = h.undrawn || id == 0
	return id
}

// answerProbe asks the node about an id that no process of the job has, or had. A job must not take a stranger for its
// own child, and wait for it.
func (h *Handler) answerProbe(c *intercept.Call) bool {
	pid := c.Int(0)
	h.mu.Lock()
	ours := h.undrawn || h.foreign[pid]
	h.mu.Unlock()
	if ours || unix.Kill(pid, 0) != unix.ESRCH { //nolint:errorlint // an errno
		return false
	}
	if caller, err := procfs.ReadStatus(c.Thread.ID); err != nil || len(caller.NSPid) > 1 { // a container has its own ids
		return false
	}
	if !c.EnsureProgress() {
		return true
	}
	answer := make(chan unix.Errno, 1)
	go func() { answer <- h.node.probe(pid) }() // ends with the connection
	select {
	case errno := <-answer:
		c.Return(0, errno) // has no effect, so it may be repeated
		return true
	case <-time.After(patience):
		return false
	}
}

// Inherit names ids that the job had before its restart.
func (h *Handler) Inherit(ids []int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.foreign == nil {
		h.foreign = map[int]bool{}
	}
	for _, id := range ids {
		if !h.foreign[id] {
			h.foreign[id], h.ended = true, append(h.ended, id)
		}
	}
}

func (h *Handler) isForeign(id int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.foreign[id]
}

// mostEnded is how many ids of ended processes a restart keeps apart from those of its node.
const mostEnded = 1024

// ListEnded returns the ids of the processes that have ended last, for Inherit.
func (h *Handler) ListEnded() []int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.ended[max(len(h.ended)-mostEnded, 0):])
}

// watch releases an id once no process has it.
func (h *Handler) watch(id int) {
	go func() { // ends with that process
		awaitEnd(id)
		h.node.release(id)
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.ended = append(h.ended, id); len(h.ended) > 2*mostEnded {
			h.ended = slices.Clone(h.ended[len(h.ended)-mostEnded:])
		}
	}()
}
