package mpirun

import (
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// receiver passes frames to a replay and has them acknowledged. After an error of writing it drops the
// rest, so that the job can end.
type receiver struct {
	acks   *acks
	broken func() // called after such an error

	mu    sync.Mutex // guards below
	out   *replay
	timer *time.Timer // releases lines that are held back; nil if it does not run
	err   error
}

func (r *receiver) take(o job.Output) {
	r.mu.Lock()
	defer r.mu.Unlock()
	name := control.Stream{Rank: o.Rank, FD: o.FD}
	ack := control.OutputAck{Rank: o.Rank, FD: o.FD, Offset: o.Offset + int64(len(o.Data)), Gen: o.Gen}
	if r.err == nil {
		r.err = r.out.take(o)
	}
	if r.err != nil {
		r.broken()
	} else {
		s := r.out.stream(name)
		if ack.Offset, ack.Gen = s.Next, s.gen; s.holds() && r.timer == nil {
			r.timer = time.AfterFunc(tornWait, r.expire)
		}
	}
	r.out.unsettled.took(name, o.Gen)
	r.acks.add(ack, len(o.Data), len(o.Data) == 0)
}

func (r *receiver) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil && r.err == nil {
		r.timer, r.err = nil, r.out.release(false)
	}
}

// close prints what is held back, and returns the first error of writing.
func (r *receiver) close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	if r.err == nil {
		r.err = r.out.release(true)
	}
	return r.err
}
