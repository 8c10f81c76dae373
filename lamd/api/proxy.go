package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/unixsock"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Headers by which one daemon passes a caller's identity to another. They are taken from
// the node API only, never from the unix socket, where the kernel identifies the caller.
const (
	headerUID = "X-Lam-Uid"
	headerGID = "X-Lam-Gid"

	headerGroups = "X-Lam-Group" // one each
)

// Proxy serves control requests: here when this daemon leads, else by
// passing them to the daemon that does.
type Proxy struct {
	Self   job.NodeID
	Leader func() (job.NodeID, bool) // the current leader, if one is known
	Why    func() error              // why there is none
	Knows  func() bool               // this daemon has a replica of the state
	Peers  *nodeapi.Peers
	Local  http.Handler

	Changes *nodeapi.Leader // is told when Leader changes; may be nil
}

// Timeouts of a request while there is no leader, or the leader hangs.
const (
	// leaderWait is how long an order waits for an election to end.
	leaderWait = 10 * time.Second
	// readWait is leaderWait for read-only requests: the client retries, and informs the user
	// meanwhile.
	readWait = 1500 * time.Millisecond
	// leaderGone is how long the cluster may be leaderless before requests to the last leader
	// are cut off.
	leaderGone = 500 * time.Millisecond
)

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	leader, err := p.awaitLeader(r)
	if err != nil {
		p.without(w, r, err)
		return
	}
	ctx, cancel := cmp.Or(p.Changes, new(nodeapi.Leader)).While(r.Context(), orNobody(p.Leader), leader)
	defer cancel()
	if leader == p.Self {
		p.Local.ServeHTTP(w, r.WithContext(ctx))
		if ctx.Err() != nil {
			panic(http.ErrAbortHandler) // the answer is incomplete: see nodeapi.Serve
		}
		return
	}
	target, err := p.Peers.URL(leader, "")
	if err != nil {
		p.without(w, r, apierror.New(apierror.Unavailable, "leader %s: %w", leader, err))
		return
	}
	if mayBeOld(r) {
		ctx, cancel = context.WithTimeout(ctx, readWait)
		defer cancel()
	}
	p.forward(ctx, w, r, target)
}

// without answers when the leader cannot: from local state, if the client accepts that.
func (p *Proxy) without(w http.ResponseWriter, r *http.Request, err error) {
	if !mayBeOld(r) || !p.Knows() {
		apierror.Write(w, err)
		return
	}
	w.Header().Set(control.HeaderOld, err.Error()+"; this is what "+string(p.Self)+" knew last")
	p.Local.ServeHTTP(w, r)
}

// mayBeOld reports whether the client accepts a possibly stale answer from any daemon.
func mayBeOld(r *http.Request) bool {
	q := r.URL.Query()
	return r.Method == http.MethodGet && q.Get("old") == "1" && q.Get("follow") != "1"
}

// orNobody wraps leader: the wrapper reports "no leader" once there has been none for
// leaderGone. It is for use by one goroutine.
func orNobody(leader func() (job.NodeID, bool)) func() (job.NodeID, bool) {
	heard := time.Now()
	return func() (job.NodeID, bool) {
		if id, ok := leader(); ok {
			heard = time.Now()
			return id, true
		}
		return "", time.Since(heard) > leaderGone
	}
}

// awaitLeader polls for a leader: raft reports a new leader through its state.
func (p *Proxy) awaitLeader(r *http.Request) (job.NodeID, error) {
	limit := leaderWait
	if r.Method == http.MethodGet {
		limit = readWait
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	for {
		if id, ok := p.Leader(); ok {
			return id, nil
		}
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			return "", p.Why()
		}
		var e *apierror.Error
		if err := p.Why(); limit == readWait && errors.As(err, &e) && e.Tell {
			return "", err // no election can succeed
		}
	}
}

// forward passes one request to the leader's node API, with the caller's
// identity, and streams the answer back.
func (p *Proxy) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, target string) {
	u, err := url.Parse(target)
	if err != nil {
		apierror.Write(w, fmt.Errorf("leader address: %w", err))
		return
	}
	c, ok := control.CallerOf(r.Context())
	if !ok {
		apierror.Write(w, apierror.New(apierror.Forbidden, "caller not known"))
		return
	}
	rp := &httputil.ReverseProxy{
		FlushInterval: -1,
		Transport:     p.Peers.Client.Transport,
		Rewrite: func(pr *httputil.ProxyRequest) {
			pr.SetURL(u)
			pr.Out.URL.Path = "/v1/control" + pr.In.URL.Path
			pr.Out.Header.Set(headerUID, strconv.FormatUint(uint64(c.UID), 10))
			pr.Out.Header.Set(headerGID, strconv.FormatUint(uint64(c.GID), 10))
			pr.Out.Header.Del(headerGroups)
			for _, g := range c.Groups {
				pr.Out.Header.Add(headerGroups, strconv.FormatUint(uint64(g), 10))
			}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			p.without(w, r, apierror.New(apierror.Unavailable, "the leader does not answer: %w", err))
		},
	}
	rp.ServeHTTP(w, r.WithContext(ctx))
}

// FromPeer turns a control handler into a handler of the node API. The caller's identity is
// taken from the forwarding daemon.
func FromPeer(h http.Handler) http.Handler {
	return http.StripPrefix("/v1/control", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := callerIn(r.Header)
		if err != nil {
			apierror.Write(w, apierror.New(apierror.Forbidden, "control request of another daemon without a caller"))
			return
		}
		h.ServeHTTP(w, r.WithContext(control.WithCaller(r.Context(), c)))
	}))
}

// callerIn reads what forward wrote.
func callerIn(h http.Header) (control.Caller, error) {
	var errs []error
	number := func(s string) uint32 {
		n, err := strconv.ParseUint(s, 10, 32)
		errs = append(errs, err)
		return uint32(n)
	}
	c := control.Caller{UID: number(h.Get(headerUID)), GID: number(h.Get(headerGID))}
	for _, g := range h.Values(headerGroups) {
		c.Groups = append(c.Groups, number(g))
	}
	return c, errors.Join(errs...)
}

// ServeUnix serves h on the unix socket path until ctx ends, to any user who can reach it:
// the parent directory controls access, and handlers check the caller's identity. A socket
// file left by a dead daemon is replaced; the holder of the runtime directory makes sure
// that no other daemon is running.
func ServeUnix(ctx context.Context, path string, h http.Handler) error {
	ln, err := unixsock.Listen("unix", path, 0o666)
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	return nodeapi.Serve(ctx, &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, ConnContext: control.ConnContext}, ln)
}
