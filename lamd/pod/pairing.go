package pod

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/podengine"
	"github.com/lampause/lampause/process/socket"
)

const (
	pairsAtOnce = 16                    // requests of one pod
	pairTries   = time.Second           // for so long a request that was not delivered is repeated, while the ranks stand
	pairPause   = 50 * time.Millisecond // between two tries
)

// pairer pairs the pod's connections with those of the other pods. Ops use it one at a time, while it answers other pods.
type pairer struct {
	self    job.PodIndex
	lamd    *http.Client
	current atomic.Pointer[pairAttempt] // from capture-recv to the end of the stall
}

type pairAttempt struct {
	*socket.Pairing
	header podapi.Header
}

// find returns the pairing of a checkpoint, or nil.
func (p *pairer) find(h podapi.Header) *socket.Pairing {
	if a := p.current.Load(); a != nil && a.header == h {
		return a.Pairing
	}
	return nil
}

// captureRecv carries out that op.
func (p *pairer) captureRecv(ctx context.Context, e *podengine.Engine, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	reply, pairing, err := e.CaptureRecv(ctx)
	if err == nil {
		reply.Sum = pairing.Sum(pairing.Routes()...)
		p.current.Store(&pairAttempt{pairing, q.Header})
	}
	return reply, err
}

// resume has the engine resume with the marks of the other ends.
func (p *pairer) resume(ctx context.Context, e *podengine.Engine, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	pairing := p.find(q.Header)
	if pairing == nil {
		return podapi.PhaseReply{}, fmt.Errorf("attempt %d has captured no connections to resume", q.Attempt)
	}
	return e.Resume(ctx, pairing.Peers())
}

// pairAll carries out podapi.OpPair.
//
// Expected errors: podapi.ErrRetry.
func (p *pairer) pairAll(ctx context.Context, h podapi.Header, book []job.PodAddress) error {
	pairing := p.find(h)
	if pairing == nil {
		return fmt.Errorf("attempt %d has captured no connections to pair", h.Attempt)
	}
	var g errgroup.Group // a refusal cancels no other route, so that one try finds all ends without a peer
	g.SetLimit(pairsAtOnce)
	for _, route := range pairing.Routes() {
		g.Go(func() error { return p.pairRoute(ctx, h, pairing, route, podsAt(book, route.Remote)) })
	}
	if err := g.Wait(); err != nil {
		return fmt.Errorf("%w: %w", err, podapi.ErrRetry)
	}
	return nil
}

// podsAt returns the pods that may have an address: all of them, if the book does not list it.
func podsAt(book []job.PodAddress, addr netip.Addr) []job.PodAddress {
	if i := slices.IndexFunc(book, func(a job.PodAddress) bool { return a.IP == addr }); i >= 0 {
		return book[i : i+1]
	}
	return book
}

// pairRoute asks pods until one has the other ends of a route.
func (p *pairer) pairRoute(ctx context.Context, h podapi.Header, pairing *socket.Pairing, route socket.Route, pods []job.PodAddress) error {
	q := podapi.PairRequest{Header: h, From: p.self, Local: route.Local, Remote: route.Remote, Sum: pairing.Sum(route)}
	var theirs []socket.Mark
	for i := 0; i < len(pods) && len(theirs) == 0; i++ {
		q.To, q.Host = pods[i].Pod, pods[i].Host
		reply, err := p.askPod(ctx, q)
		if err == nil {
			theirs, err = socket.DecodeMarks(reply.Marks)
		}
		if err != nil {
			return fmt.Errorf("compare connections with %s: %w", pods[i].Hostname, err)
		}
		if progress.Made(); reply.Cancels {
			return nil
		}
	}
	return pairing.Accept(route, theirs)
}

func (p *pairer) askPod(ctx context.Context, q podapi.PairRequest) (reply podapi.PairReply, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return reply, err
	}
	defer progress.Await(func() string { return "an answer from the host " + q.Host.String() })()
	for begun := time.Now(); ; wait.Sleep(ctx, pairPause) {
		answer, err := apierror.Do(ctx, p.lamd, http.MethodPost, "http://lamd"+podapi.PathPair, bytes.NewReader(body))
		if err == nil {
			err = json.NewDecoder(answer).Decode(&reply)
			_ = answer.Close() // it was only read
			return reply, err
		}
		if code := apierror.CodeOf(err); code != "" && code != apierror.Unavailable || ctx.Err() != nil || time.Since(begun) > pairTries {
			return reply, err
		}
	}
}

// postPair answers another pod. It does not wait for this pod's own op.
func (p *pairer) postPair(w http.ResponseWriter, r *http.Request) {
	var q podapi.PairRequest
	if !decode(w, r, &q) {
		return
	}
	pairing := p.find(q.Header)
	if pairing == nil {
		apierror.Write(w, apierror.New(apierror.Stale, "its ranks are not frozen for attempt %d", q.Attempt))
		return
	}
	marks, cancels := pairing.Compare(socket.Route{Local: q.Local, Remote: q.Remote}, q.Sum)
	reply := podapi.PairReply{Cancels: cancels}
	if len(marks) > 0 {
		var err error
		if reply.Marks, err = socket.EncodeMarks(marks); err != nil {
			apierror.Write(w, err)
			return
		}
	}
	answerJSON(w, reply)
}
