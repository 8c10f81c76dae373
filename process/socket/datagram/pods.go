package datagram

import (
	"bytes"
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/lampause/lampause/internal/kernel/netnames"
)

// Batch is what one Relay sends to another.
type Batch struct {
	Generation uint64
	Datagrams  []Datagram
}

// Sender returns when the Relay of a pod has received a batch, the pod has been replaced, or ctx has ended.
type Sender func(ctx context.Context, pod netip.Addr, b *Batch)

// queueBytes bounds the datagrams that wait for one pod.
const queueBytes = 4 << 20

// outbox has the datagrams for other pods.
type outbox struct {
	send       Sender
	generation uint64
	queues     map[netip.Addr]*queue // each has a goroutine
}

type queue struct {
	waiting []Datagram
	bytes   int
	done    <-chan struct{}
	end     context.CancelFunc
}

func (r *Relay) isOwn(a netip.Addr) bool { return r.names.PodOf(a) == r.names.Self }

func (r *Relay) isOtherPod(a netip.Addr) bool { return r.names.Has(a) && !r.isOwn(a) }

// SetPods gives the Relay the addresses of the job's pods, and a way to them.
func (r *Relay) SetPods(names netnames.Table, send Sender) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names, r.pods.send = names, send
}

func (r *Relay) enqueue(pod netip.Addr, d Datagram) {
	const overhead = 128 // bytes
	if !r.isOwn(d.From.Addr()) {
		return
	}
	q := r.pods.queues[pod]
	if q == nil {
		ctx, end := context.WithCancel(context.Background())
		q = &queue{done: ctx.Done(), end: end}
		r.pods.queues[pod] = q
		go r.sendQueue(ctx, pod, q) // ends when q is empty, or at Restart
	}
	if q.bytes < queueBytes {
		d.Data = bytes.Clone(d.Data)
		q.waiting, q.bytes = append(q.waiting, d), q.bytes+len(d.Data)+overhead
	}
}

func (r *Relay) sendQueue(ctx context.Context, pod netip.Addr, q *queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(q.waiting) > 0 && ctx.Err() == nil {
		b, send := &Batch{r.pods.generation, q.waiting}, r.pods.send
		q.waiting, q.bytes = nil, 0
		r.mu.Unlock()
		send(ctx, pod, b)
		r.mu.Lock()
	}
	if q.end(); r.pods.queues[pod] == q {
		delete(r.pods.queues, pod)
	}
}

// Receive delivers the datagrams of another pod, unless they were sent before the last Restart.
func (r *Relay) Receive(b *Batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range b.Datagrams {
		switch {
		case b.Generation < r.pods.generation:
		case d.Group:
			r.deliverToGroup(d)
		case r.isOwn(d.To.Addr()):
			r.route(d)
		}
	}
}

// Flush waits until all that the frozen processes have sent is in the sockets of its receivers, where a checkpoint finds it.
//
// Expected errors: ctx's.
func (r *Relay) Flush(ctx context.Context) error {
	r.mu.Lock()
	r.forward()
	queues := slices.Collect(maps.Values(r.pods.queues))
	r.mu.Unlock()
	for _, q := range queues {
		select {
		case <-q.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Restart drops the datagrams that are on their way, before sockets are restored. All pods get the same generation, which
// grows with each recovery.
func (r *Relay) Restart(generation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forward()
	for _, q := range r.pods.queues {
		q.end()
	}
	clear(r.pods.queues)
	r.pods.generation = generation
}
