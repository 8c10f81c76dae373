package nodes

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

const (
	// leastAwait is how long a job waits for a silent node that its batch system does not give up. The TCP connections
	// of a plain job break after that time.
	leastAwait = 16 * time.Minute
	// The pauses between two looks at a cluster: while all is well, and at first when it is not.
	calmLook, firstLook = 10 * time.Second, time.Second
)

// watcher tells a cluster which of its silent nodes are lost, and notices when it will not answer again.
type watcher struct {
	all     []job.NodeID
	spares  int // how many the job can lose; all if it waits for more, or shares the others
	await   time.Duration
	cluster interface {
		Nodes(context.Context) ([]control.Node, error)
		DeclareLost(context.Context, job.NodeID) error
	}
	hosts func(context.Context) ([]system.Host, error) // nil if the batch system never takes a node from a job
	ends  <-chan job.NodeID                            // as hosts.Held.Ends
	note  func(format string, args ...any)

	lost   []job.NodeID
	buried int          // those of them that the cluster does without
	silent []job.NodeID // at the last look
	named  bool         // the user knows of them
}

// run returns when no daemon is left to report how the job ends. It counts its looks rather than the time, as the job
// may be suspended.
func (w *watcher) run(ctx context.Context) {
	for pause, mute := calmLook, time.Duration(0); mute < w.await; {
		select {
		case node, more := <-w.ends:
			if !more {
				return
			}
			w.addLost(node)
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		wasCalm := len(w.silent) == 0
		switch answered := w.look(ctx); {
		case answered:
			mute = 0
		case len(w.lost) > w.spares || 2*(len(w.lost)-w.buried) >= len(w.all)-w.buried:
			return
		default:
			mute += pause
		}
		if pause = min(2*pause, calmLook); wasCalm && len(w.silent) > 0 {
			pause = firstLook
		}
	}
}

func (w *watcher) addLost(node job.NodeID) {
	if !slices.Contains(w.lost, node) {
		w.lost = append(w.lost, node)
	}
}

// look compares what the cluster and the batch system know of the nodes, and reports whether the cluster has answered.
func (w *watcher) look(ctx context.Context) (answered bool) {
	asking, cancel := wait.WithTimeout(ctx, askMax)
	nodes, err := w.cluster.Nodes(asking)
	cancel()
	before := w.silent
	if w.silent = nil; err != nil {
		w.silent = w.all
	} else {
		w.buried = 0
	}
	for _, n := range nodes {
		if n.State == "dead" && slices.Contains(w.lost, n.Node) {
			w.buried++
		}
		if n.State == "suspect" || n.State == "alive" && slices.Contains(w.lost, n.Node) {
			w.silent = append(w.silent, n.Node)
		}
	}
	w.askBatchSystem(ctx)
	asking, cancel = wait.WithTimeout(ctx, askMax)
	defer cancel()
	var awaited []job.NodeID
	for _, node := range w.silent {
		if !slices.Contains(w.lost, node) {
			awaited = append(awaited, node)
		} else if err == nil {
			_ = w.cluster.DeclareLost(asking, node) // the next look repeats it
		}
	}
	if w.named = w.named && len(awaited) > 0; !w.named && len(awaited) > 0 && len(before) > 0 {
		what := "no answer from " + job.NodeList(awaited)
		if err != nil {
			what = "the nodes do not reach each other"
		}
		w.note("%s: the job stands still until that ends, or its batch system gives a node up", what)
		w.named = true
	}
	return err == nil
}

// askBatchSystem adds the nodes that the job no longer has to the lost ones, if any is silent.
func (w *watcher) askBatchSystem(ctx context.Context) {
	if w.hosts == nil || len(w.silent) == 0 {
		return
	}
	left, _ := w.hosts(ctx) // none if it does not say
	for _, node := range w.all {
		if len(left) > 0 && !slices.ContainsFunc(left, func(h system.Host) bool { return h.Name == string(node) }) {
			w.addLost(node)
		}
	}
}

// timeAnswered is a stopwatch that stands still, roughly, while nodes do not answer. An outage says nothing about how
// long work takes.
func timeAnswered(ctx context.Context, list func(context.Context) ([]control.Node, error)) (read func() time.Duration, stop func()) {
	ctx, stop = context.WithCancel(ctx)
	var silent atomic.Int64
	began := time.Now()
	go func() {
		for last := began; wait.Sleep(ctx, firstLook); last = time.Now() {
			asking, cancel := wait.WithTimeout(ctx, firstLook)
			nodes, err := list(asking)
			if cancel(); ctx.Err() == nil && (err != nil || slices.ContainsFunc(nodes, func(n control.Node) bool { return n.State == "suspect" })) {
				silent.Add(int64(time.Since(last)))
			}
		}
	}()
	return func() time.Duration { return time.Since(began) - time.Duration(silent.Load()) }, stop
}

// newWatcher returns the watcher of a cluster that is yet to be booted.
func (n *Engine) newWatcher(ctx context.Context) *watcher {
	w := &watcher{spares: n.On.Spares, await: leastAwait, note: n.Note}
	for _, h := range n.On.Hosts {
		w.all = append(w.all, job.NodeID(h.Host))
	}
	if n.NoSpare() == nil {
		w.spares = len(w.all)
	}
	if n.Extras != nil {
		w.hosts, w.await = n.Allocation.Hosts, max(leastAwait, 2*n.Extras.NodeTimeout(ctx))
	}
	return w
}

// daemonArgs has the daemons wait as long as w does. Only the script's node can end a job with a status.
func (w *watcher) daemonArgs(script bool) []string {
	args := []string{"--await=" + w.await.String(), "--orphan=" + (2 * w.await).String()}
	if script {
		args = append(args, "--needed="+string(w.all[0]))
	}
	return args
}
