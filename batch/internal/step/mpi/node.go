package mpi

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

// Node serves the tasks of one node, for as long as its process lasts. A nil Node serves nothing.
type Node struct {
	setup  *Setup
	send   func(*Message)
	server *pmi.Server

	completed  board[int, map[string]string] // the keys of each barrier
	attributes board[string, string]         // of the node, in PMI-2
	pids       sync.Map                      // by job.Rank
	ended      int
}

// NewNode starts serving. send passes a message to the Job.
//
// Expected errors: those of making sockets.
func NewNode(ctx context.Context, s *Setup, send func(*Message)) (n *Node, err error) {
	if s == nil {
		return nil, nil
	}
	n = &Node{setup: s, send: send}
	h := hooks{n}
	config := pmi.Config{KVSName: s.ID, Mapping: s.Mapping, Size: s.Size, Others: h, Prober: h, Events: h, Log: zerolog.Nop()}
	for rank := range s.Env {
		config.Local = append(config.Local, job.Rank(rank))
	}
	if n.server, err = pmi.New(config); err != nil {
		return nil, err
	}
	go func() { _ = n.server.Run(context.WithoutCancel(ctx)) }() // it fails only with its context
	return n, nil
}

// Connect adds a task's variables to env, and its socket to files, which are its descriptors from 0 on.
//
// Expected errors: as NewNode.
func (n *Node) Connect(rank int, env map[string]string, files []*os.File) ([]*os.File, error) {
	if n == nil {
		return files, nil
	}
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return files, fmt.Errorf("make a socket for PMI: %w", err)
	}
	const lowest = 10 // shell scripts use the descriptors below for their own redirections
	files = append(files, make([]*os.File, max(lowest-len(files), 0))...)
	maps.Copy(env, n.setup.Env[rank])
	env["PMI_FD"] = strconv.Itoa(len(files))
	server, err := pollable(n.server.RankEnd(job.Rank(rank)))
	if err == nil {
		err = syscall.SetNonblock(pair[0], true)
		go n.relay(rank, os.NewFile(uintptr(pair[0]), "pmi"), server)
	}
	return append(files, os.NewFile(uintptr(pair[1]), "pmi")), err
}

// pollable returns a copy of a socket whose reader needs no thread.
func pollable(f *os.File) (*os.File, error) {
	fd, err := syscall.Dup(int(f.Fd()))
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(fd)
	err = syscall.SetNonblock(fd, true)
	return os.NewFile(uintptr(fd), f.Name()), err
}

// Started records the process of a task.
func (n *Node) Started(rank, pid int) {
	if n != nil {
		n.pids.Store(job.Rank(rank), pid)
	}
}

// Ended records the end of a task. Only one goroutine may call it.
func (n *Node) Ended(rank int, status syscall.WaitStatus) {
	if n == nil {
		return
	}
	if status.Signal() == syscall.SIGKILL { // before the others fail for it
		n.send(&Message{Killed: true})
	}
	if status != 0 && n.setup.Size > 1 && n.server.Phases()[job.Rank(rank)] == pmi.InMPI {
		lost := &Abort{Reason: fmt.Sprintf("task %d has failed before MPI_Finalize", rank), Code: status.ExitStatus()}
		if status.Signaled() {
			lost.Code = 128 + int(status.Signal())
		}
		n.send(&Message{Lost: lost})
	}
	n.server.Gone(job.Rank(rank))
	if fifo, err := os.OpenFile(n.setup.Releases[rank], os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
		fmt.Fprintln(fifo)
		fifo.Close()
	}
	if n.ended++; n.ended == len(n.setup.Env) {
		n.send(&Message{Left: true})
	}
}

// Receive takes a message of the Job.
func (n *Node) Receive(m *Message) { n.completed.post(m.Barrier.Seq, m.Barrier.Puts) }

// hooks connect the PMI server to its Node.
type hooks struct{ *Node }

// Meet implements pmi.Others.
func (h hooks) Meet(_ context.Context, b pmi.Barrier) (map[string]string, error) {
	if !b.Ask {
		h.send(&Message{Barrier: &b})
	}
	puts, _ := h.completed.read(b.Seq, true)
	return puts, nil
}

// Unread implements pmi.Prober.
func (h hooks) Unread(_ context.Context, ranks []job.Rank) (bool, error) {
	sockets, err := procfs.TCPSockets()
	unread := procfs.UnreadSockets(sockets)
	return len(unread) > 0 && slices.ContainsFunc(ranks, func(r job.Rank) bool {
		stored, _ := h.pids.Load(r)
		pid, started := stored.(int)
		return started && slices.ContainsFunc(procfs.TreeFiles(pid), func(file string) bool { return unread[file] })
	}), err
}

// Abort implements pmi.Listener.
func (h hooks) Abort(r job.Rank, code int, _ string, err error) {
	a := &Abort{Reason: fmt.Sprintf("task %d has called MPI_Abort", r), Code: code & 0xff}
	if err != nil {
		a.Reason = err.Error()
	}
	go h.send(&Message{Abort: a})
}

// Phase implements pmi.Listener.
func (hooks) Phase(job.Rank, pmi.Phase) {}

// Met implements pmi.Listener.
func (hooks) Met() {}

// Final implements pmi.Listener.
func (hooks) Final() {}

// board is a map whose readers can wait for a key.
type board[K comparable, V any] struct {
	mu     sync.Mutex
	posted sync.Cond
	values map[K]V
}

func (b *board[K, V]) lock() {
	if b.mu.Lock(); b.values == nil {
		b.values, b.posted.L = map[K]V{}, &b.mu
	}
}

func (b *board[K, V]) post(key K, value V) {
	b.lock()
	defer b.mu.Unlock()
	b.values[key] = value
	b.posted.Broadcast()
}

func (b *board[K, V]) read(key K, wait bool) (V, bool) {
	b.lock()
	defer b.mu.Unlock()
	for {
		if value, ok := b.values[key]; ok || !wait {
			return value, ok
		}
		b.posted.Wait()
	}
}
