package socket

import (
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// Streams works on the connections of one pod, or of one tree of processes.
type Streams struct {
	sys   *kernel.Sys
	netns int  // in which sockets are made; negative for the caller's
	local bool // of a tree: both ends of every connection are here
	log   zerolog.Logger

	resets bool // see Resetting

	listFDs func(pid int) ([]int, error) // the descriptors that Scan looks at; all must stay open meanwhile

	hosted *Hosted // nil for a tree
	queues *Queues // nil before UseQueues
}

func newStreams(sys *kernel.Sys, log zerolog.Logger) *Streams {
	return &Streams{sys: sys, netns: -1, listFDs: procfs.FDs, log: log.With().Str("component", "stream").Logger()}
}

// Process is a frozen process of the pod.
type Process struct {
	PID    int // in the caller's pid namespace
	Rank   job.Rank
	Frozen *ptrace.Frozen // nil if it is only stopped

	Descriptors *[]Descriptor // nil: Scan lists them; a pointer keeps Process comparable
}

// Descriptor is what /proc shows of a descriptor.
type Descriptor struct {
	FD    int
	Link  string
	Flags int
}

// Slot says which socket a descriptor of a process stands for. Cookie is the
// SO_COOKIE that names the socket in a Record.
type Slot struct {
	Rank   job.Rank
	PID    int // as in Process
	FD     int
	Cookie uint64
}

// The number of connections that justifies one core: below twice that, distributing the work costs
// more than it gains. Captures take about ten microseconds each, everything else a hundred.
const (
	grainQuick = 8
	grain      = 2
)

// batchMost bounds the sockets that one core borrows at a time.
const batchMost = 64

// held is a socket in a store.
type held struct {
	file *fdstore.File // nil while there is no socket
}

// fd returns our descriptor; see fdstore.File.FD.
func (h *held) fd() int { return h.file.FD() }

func (h *held) stored() *fdstore.File { return h.file }

type holder interface{ stored() *fdstore.File }

func filesOf[T holder](list []T) []*fdstore.File {
	files := make([]*fdstore.File, len(list))
	for i, x := range list {
		files[i] = x.stored()
	}
	return files
}

// inBatches runs fn for parts of list while their sockets are borrowed, on one core per grain of them. It
// stops at the first error or when ctx ends.
func inBatches[T holder](ctx context.Context, store *fdstore.Store, list []T, grain int, fn func(context.Context, []T) error) error {
	workers := max(1, min(runtime.GOMAXPROCS(0), len(list)/grain))
	size := max(1, min((len(list)+workers-1)/workers, batchMost, store.Batch()/min(workers, 4)))
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(workers)
	for part := range slices.Chunk(list, size) {
		g.Go(func() error {
			if inner.Err() != nil {
				return context.Cause(inner)
			}
			return store.With(inner, filesOf(part), func() error { return fn(inner, part) })
		})
	}
	return g.Wait()
}

// each is inBatches for work on one socket at a time.
func each[T holder](ctx context.Context, store *fdstore.Store, list []T, grain int, fn func(T) error) error {
	return inBatches(ctx, store, list, grain, func(ctx context.Context, part []T) error { return forAll(ctx, part, fn) })
}

// eachStowed is each for sockets that we keep afterwards, whatever the processes close. fn may make them.
func eachStowed[T holder](ctx context.Context, store *fdstore.Store, list []T, fn func(T) error) error {
	return inBatches(ctx, store, list, grain, func(ctx context.Context, part []T) error {
		if err := forAll(ctx, part, fn); err != nil {
			return err
		}
		return store.Stow(filesOf(part))
	})
}

func forAll[T any](ctx context.Context, list []T, fn func(T) error) error {
	for _, x := range list {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := fn(x); err != nil {
			return err
		}
	}
	return nil
}

// inTurn runs fn for one element after the other. fn may use any socket of the store.
func inTurn[T any](store *fdstore.Store, list []T, fn func(T) error) error {
	for _, x := range list {
		if err := errors.Join(fn(x), store.Trim()); err != nil {
			return err
		}
	}
	return nil
}

// where returns the elements of list that keep accepts.
func where[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return !keep(x) })
}
