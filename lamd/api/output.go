package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// output streams what all ranks of a job write, until the job has ended and
// everything was read. Frames of one stream come in order; after a rollback
// they go back to lower offsets.
func (a *API) output(w http.ResponseWriter, r *http.Request) {
	_, j, err := a.find(r)
	if err == nil {
		if c, ok := control.CallerOf(r.Context()); !ok || !c.May(j.Spec.UID) {
			err = apierror.New(apierror.Forbidden, "job %d belongs to another user", j.ID)
		}
	}
	if err != nil {
		apierror.Write(w, err)
		return
	}
	cur, err := control.ParseCursor(r.URL.Query().Get("from"))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return
	}
	tail := 0
	if r.URL.Query().Has("tail") {
		if tail, err = intQuery(r, "tail"); err != nil || tail <= 0 {
			apierror.Write(w, apierror.New(apierror.Malformed, "tail=%q: not a number of bytes", r.URL.Query().Get("tail")))
			return
		}
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	frames := make(chan job.Output, 64)
	readers := newReaders(ctx, a, j, cur, tail)
	all, ctx := errgroup.WithContext(ctx) // if one reader fails, all start over
	for _, rd := range readers {
		rd.acks = r.URL.Query().Get("ack") == "1"
		all.Go(func() error { return rd.run(ctx, frames) })
	}
	ends := make(chan error, 1)
	go func() {
		ends <- all.Wait()
		close(frames)
	}()
	enc := copyFrames(w, frames, cancel)
	for range frames { // the client is gone; discard frames so that the readers can end
	}
	if <-ends == nil { // else the stream ends without a StreamEnd: it was cut
		_ = enc.Encode(endOf(readers)) // the client may be gone
	}
}

// endOf reports that all output was read, or which output was not.
func endOf(readers []*podReader) control.StreamEnd {
	var lost []string
	for _, rd := range readers {
		if rd.lost != "" {
			lost = append(lost, rd.lost)
		}
	}
	return control.StreamEnd{End: true, Lost: strings.Join(lost, "; ")}
}

// newReaders makes a reader for each pod of a job, starting at the positions in cur; with
// tail they read only the newest bytes of each stream.
func newReaders(ctx context.Context, a *API, j *scheduler.Job, cur control.Cursor, tail int) []*podReader {
	var out []*podReader
	again := sync.OnceValue(func() control.Cursor { return a.printedAgain(ctx, j.ID) })
	for i := range j.Pods {
		rd := &podReader{api: a, job: j.ID, pod: job.PodIndex(i), tail: tail, again: again, pos: control.Cursor{}, eof: map[control.Stream]bool{}}
		for _, rank := range j.Pods[i].Ranks {
			for fd := 1; fd <= 2; fd++ {
				s := control.Stream{Rank: rank, FD: fd}
				rd.pos[s] = cur[s]
			}
		}
		out = append(out, rd)
	}
	return out
}

// sealLimit bounds the wait for the nodes to record the last epoch of a job, which they do
// while it ends. mpirun waits longer for the rest of the output.
const sealLimit = 10 * time.Second

// printedAgain returns the offsets from which a restart will reprint the streams of an ended job. The
// result is empty if no restart can be expected, or if a rank has failed, because its last output is
// needed. A stream missing from the result is printed in full: duplicate output is better than lost output.
func (a *API) printedAgain(ctx context.Context, id job.ID) (at control.Cursor) {
	ctx, cancel := context.WithTimeout(ctx, sealLimit)
	defer cancel()
	for ; ctx.Err() == nil; wait.Sleep(ctx, nodeapi.RetryPause) {
		j := a.cfg.State().Jobs[id]
		if j == nil || j.ExitCode == nil || *j.ExitCode != job.ExitCheckpoint || !j.KeepImages || j.Own || len(j.Exits) > 0 || j.Newest() == nil {
			return nil
		}
		at = a.cfg.Images.Printed(ctx, id, *j.Newest())
		unknown := func(p scheduler.Pod) bool {
			return slices.ContainsFunc(p.Ranks, func(r job.Rank) bool {
				_, ok := at[control.Stream{Rank: r, FD: 1}]
				return !ok
			})
		}
		if j.Retired || !slices.ContainsFunc(j.Pods, unknown) {
			break
		}
	}
	return at
}

// copyFrames writes frames until there are no more or the client is gone.
func copyFrames(w http.ResponseWriter, frames <-chan job.Output, stop func()) *json.Encoder {
	enc, flush := nodeapi.JSONLines(w)
	flush()
	p := newPulse(w)
	defer p.stop()
	for {
		select {
		case f, more := <-frames:
			if !more {
				return enc
			}
			if enc.Encode(f) != nil {
				stop()
				return enc
			}
			if len(frames) == 0 {
				flush()
			}
		case <-p.tick.C:
			p.beat()
		}
	}
}

// podReader follows the output of one pod, wherever it is at the time.
type podReader struct {
	api *API
	job job.ID
	pod job.PodIndex
	pos control.Cursor  // next byte of each stream of the pod
	gen job.Incarnation // Output.Gen of the last data
	eof map[control.Stream]bool

	tail int  // as in the request, 0 = everything
	acks bool // the client acknowledges what arrives

	again func() control.Cursor // API.printedAgain, for all readers of the request

	lost string // after run: what could not be read and never will be
}

// run reads until the job has ended and the pod's output was read to its end.
//
// Expected errors: errCut when the job has begun another life; the context's.
func (p *podReader) run(ctx context.Context, out chan<- job.Output) error {
	for ctx.Err() == nil {
		st := p.api.cfg.State()
		j := st.Jobs[p.job]
		if j == nil || int(p.pod) >= len(j.Pods) {
			return errCut
		}
		node := j.Pods[p.pod].Node
		err := errNodeLost
		if node != "" && st.Nodes[node].State == scheduler.Alive {
			err = p.readWhileThere(ctx, j.Pods[p.pod], out)
		}
		st = p.api.cfg.State()
		j = st.Jobs[p.job]
		switch {
		case j == nil || int(p.pod) >= len(j.Pods):
			return errCut
		case j.State.Final() && err == nil:
			return nil
		case j.State.Final() && gone(err):
			p.lost = lostOutput(j, j.Pods[p.pod])
			return nil
		}
		p.pause(ctx, st.Index, err == nil && node == j.Pods[p.pod].Node)
	}
	return ctx.Err()
}

// lostOutput reports which ranks' output is lost. It reports nothing for a failed job,
// whose end is explained elsewhere.
func lostOutput(j *scheduler.Job, at scheduler.Pod) string {
	if j.State != job.Done {
		return ""
	}
	return fmt.Sprintf("node %s, which had the output of ranks %v, does not have it any more", at.Node, at.Ranks)
}

// readWhileThere reads from the pod on its current node, and gives up when the log moves
// the pod: a connection to a dead node just stays silent.
func (p *podReader) readWhileThere(ctx context.Context, at scheduler.Pod, out chan<- job.Output) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for ctx.Err() == nil {
			st := p.api.cfg.State()
			j := st.Jobs[p.job]
			if j == nil || int(p.pod) >= len(j.Pods) || j.Pods[p.pod].Node != at.Node || j.Pods[p.pod].Built != at.Built ||
				st.Nodes[at.Node].State != scheduler.Alive {
				cancel()
				return
			}
			wait.For(ctx, p.api.cfg.Changed(st.Index))
		}
	})
	return p.read(ctx, at.Node, out)
}

// errNodeLost means that the log no longer counts on the pod's node.
var errNodeLost = errors.New("the node is lost")

// gone reports whether err means that there is nothing left to read.
func gone(err error) bool {
	code := apierror.CodeOf(err)
	return errors.Is(err, errNodeLost) || code == apierror.NoSuch || code == apierror.Ended
}

// pause waits before the stream is reopened: for a change of the job if the stream was read
// to its end, otherwise briefly.
func (p *podReader) pause(ctx context.Context, index uint64, ended bool) {
	if !ended {
		wait.Sleep(ctx, nodeapi.RetryPause)
		return
	}
	wait.For(ctx, p.api.cfg.Changed(index))
}

// errCut says that a stream ended before every rank's output did: the pod was
// ended meanwhile, and the rest is in its node's archive.
var errCut = errors.New("output cut short")

// complete reports whether every stream of the pod was read to its end.
func (p *podReader) complete() bool {
	for s := range p.pos {
		if !p.eof[s] {
			return false
		}
	}
	return true
}

// read passes on one stream of a pod; nil means that it was read to its end.
func (p *podReader) read(ctx context.Context, node job.NodeID, out chan<- job.Output) error {
	path := fmt.Sprintf("%s?at=%s&gen=%d", nodeapi.PodPath(job.PodID{Job: p.job, Pod: p.pod}, podapi.PathOutput), url.QueryEscape(p.pos.String()), p.gen)
	var until control.Cursor // what a restart prints again is not committed
	switch j := p.api.cfg.State().Jobs[p.job]; {
	case j == nil || j.Spec.Output != job.OutputCommitted:
	case j.State.Final():
		until = p.again()
	default:
		path += "&committed=1"
	}
	if p.acks {
		path += "&ack=1"
	}
	if p.tail > 0 {
		path += fmt.Sprintf("&tail=%d", p.tail)
	}
	body, err := p.api.cfg.Peers.Open(ctx, node, path)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	dec := control.NewLineDecoder(body)
	for {
		var f job.Output
		if err := dec.Decode(&f); errors.Is(err, io.EOF) && p.complete() {
			return nil
		} else if errors.Is(err, io.EOF) {
			return errCut
		} else if err != nil {
			return fmt.Errorf("output of pod %d: %w", p.pod, err)
		}
		s := control.Stream{Rank: f.Rank, FD: f.FD}
		if end, ok := until[s]; ok && f.Offset+int64(len(f.Data)) > end {
			f.Data = f.Data[:max(0, end-f.Offset)]
			if f.Offset = min(f.Offset, end); len(f.Data) == 0 && !f.EOF {
				continue
			}
		}
		p.pos[s], p.eof[s] = f.Offset+int64(len(f.Data)), f.EOF
		if len(f.Data) > 0 || f.EOF { // everything that a recovery took back has already been reported
			p.gen = f.Gen
		}
		select {
		case out <- f:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
