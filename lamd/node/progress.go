package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/wait"
)

// readingsMax bounds the answer to a renewal, in bytes: the job's owner controls the supervisor.
const readingsMax = 2 << 10

// lateMax is how long a renewal stays open for a supervisor that is busy with many more ranks than it has cores.
const lateMax = 5 * time.Second

// renewWithin is renew that returns when ctx ends. The renewal goes on, and a late answer still shows that the
// supervisor lives and how its work goes.
func (p *localPod) renewWithin(ctx context.Context, l podapi.Lease) error {
	answered := make(chan error, 1)
	go func() { // ends with the pod, if not before
		late, cancel := context.WithTimeout(p.done, lateMax)
		defer cancel()
		err := p.renew(late, l)
		if !errors.Is(err, context.DeadlineExceeded) {
			p.heard(err)
		}
		answered <- err
	}()
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		p.heard(ctx.Err())
		return fmt.Errorf("pod %v: %w", p.id, ctx.Err())
	}
}

// renew gives a supervisor its lease, and keeps the progress with which it answers.
func (p *localPod) renew(ctx context.Context, l podapi.Lease) error {
	order, err := json.Marshal(l)
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	answer, err := apierror.Do(ctx, p.client, http.MethodPost, "http://pod"+podapi.PathLease, bytes.NewReader(order))
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	defer answer.Close()
	text, err := io.ReadAll(io.LimitReader(answer, readingsMax))
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	var all []meter.Reading
	if json.Unmarshal(text, &all) != nil { // cut at readingsMax: the supervisor has its lease all the same
		all = nil
	}
	all = slices.DeleteFunc(all, func(r meter.Reading) bool { return !r.Valid() })
	for i := range all {
		all[i].Job, all[i].Pod = p.id.Job, p.id.Pod
	}
	p.readings.Store(&all)
	return nil
}

// startLook is how often a supervisor that starts its ranks is asked for its progress.
const startLook = 500 * time.Millisecond

// followStart passes on the progress of a supervisor that gets no leases yet, from count on, until stop is called.
func (m *pods) followStart(ctx context.Context, p *localPod, count uint64) (stop func()) {
	ctx, cancel := context.WithCancel(m.board.Attach(ctx, meter.Subject{Job: p.id.Job, Pod: p.id.Pod}))
	var following sync.WaitGroup
	following.Go(func() {
		var task *meter.Task
		for range wait.Ticks(ctx, startLook) {
			var st podapi.Status
			if p.call(ctx, http.MethodGet, podapi.PathStatus, nil, &st) != nil || st.Progress == count {
				continue
			}
			if count = st.Progress; task == nil {
				_, task = meter.Begin(ctx, meter.Work, 0)
			}
			task.Add(1)
			m.starting.Add(1)
		}
		task.End(new(ctx.Err())) // withdraws it: the answers to leases take over
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// readingsOf returns the progress of the daemon and of its pods.
func readingsOf(daemon *meter.Board, pods []*localPod) []meter.Reading {
	all := daemon.Readings()
	for _, p := range pods {
		if own := p.readings.Load(); own != nil {
			all = append(all, *own...)
		}
	}
	return all
}
