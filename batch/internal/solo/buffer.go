package solo

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// buffer is what a batch job needs to take its checkpoints as a job on several nodes does: into a buffer that gives
// way when memory is short, while the program waits only for what has no room there.
type buffer struct {
	backing        pause.Backing // as in pause.Config
	imagesInMemory bool          // likewise

	relief *checkpoint.Reliever
	stop   func()
	stood  atomic.Int64 // ns for which the program has waited for its image since the last resume
}

// NewEngine returns the engine for the setting LAM_BACKING, which mpirun reads for a job on several nodes.
//
// Expected errors: one with job.ExitConfig.
func NewEngine(backing string) (Engine, error) {
	b, err := pause.ParseBacking(backing)
	if err != nil {
		return Engine{}, &apierror.Exit{Code: job.ExitConfig, Err: fmt.Errorf("LAM_BACKING=%q: set it to auto, copy, fork or disk", backing)}
	}
	return Engine{Backing: b}, nil
}

// watch frees the buffer of pod under memory pressure, until stop is called.
func (b *buffer) watch(pod *pause.Pod) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	b.relief = checkpoint.NewReliever(pod)
	wg.Go(func() { b.relief.Run(ctx) })
	b.stop = func() {
		cancel()
		wg.Wait()
	}
}

// noteStood is pause.Config.Lingered.
func (b *buffer) noteStood(stood time.Duration) {
	b.stood.Add(int64(stood))
}

// endStall is called after each capture, also one that has failed. b may be nil.
func (b *buffer) endStall() {
	if b != nil {
		b.stood.Store(0)
		b.relief.LookNow()
	}
}

// stoodMS returns how long the program has waited for its image since then. b may be nil.
func (b *buffer) stoodMS() float64 {
	if b == nil {
		return 0
	}
	return float64(b.stood.Load()) / float64(time.Millisecond)
}
