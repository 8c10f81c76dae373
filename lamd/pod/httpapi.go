package pod

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/stdio"
	"github.com/lampause/lampause/mpi/pmi"
)

// maxBody bounds a request, in bytes: peers' marks and address books.
const maxBody = 64 << 20

// peerKey is the context key of a connection's peer: its uid as this user namespace
// sees it, -1 if unknown.
type peerKey struct{}

// serve answers on the pod's socket until ctx ends.
func (s *supervisor) serve(ctx context.Context, l net.Listener) error {
	srv := &http.Server{
		Handler:           s.authorised(s.governor.Handler(s.routes())),
		ReadHeaderTimeout: 10 * time.Second,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			uid := -1
			if cred, err := control.Peer(c); err == nil {
				uid = int(cred.Uid)
			}
			return context.WithValue(ctx, peerKey{}, uid)
		},
	}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(l) }()
	select {
	case err := <-done:
		return fmt.Errorf("pod: serve: %w", err)
	case <-ctx.Done():
	}
	// Allow a moment to answer the request that ended the pod; streams are cut.
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 300*time.Millisecond)
	defer cancel()
	err := srv.Shutdown(grace)
	if err != nil {
		err = srv.Close()
	}
	if served := <-done; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	if err != nil {
		return errors.Join(ctx.Err(), err)
	}
	return ctx.Err()
}

// authorised admits the owner (uid 0 of S) and root. Unless root is the owner, it has no uid in S
// and appears as the overflow uid. So would any other user, but other users cannot open the socket:
// its mode is 0600.
func (s *supervisor) authorised(next http.Handler) http.Handler {
	const overflow = 65534 // /proc/sys/kernel/overflowuid
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		uid, ok := r.Context().Value(peerKey{}).(int)
		if !ok || uid != 0 && uid != overflow {
			apierror.Write(w, apierror.New(apierror.Forbidden, "uid %d may not command this pod", uid))
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *supervisor) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+podapi.PathStatus, func(w http.ResponseWriter, _ *http.Request) { answerJSON(w, s.status()) })
	mux.HandleFunc("GET "+podapi.PathBarriers, func(w http.ResponseWriter, _ *http.Request) { answerJSON(w, s.mpi.Barriers()) })
	mux.HandleFunc("GET "+podapi.PathSilence, func(w http.ResponseWriter, r *http.Request) {
		if silence, err := s.watch.Confirm(r.Context()); err == nil {
			answerJSON(w, silence)
		}
	})
	mux.HandleFunc("POST "+podapi.PathPhase, s.postPhase)
	mux.HandleFunc("POST "+podapi.PathPair, s.pairer.postPair)
	mux.HandleFunc("POST "+podapi.PathLease, s.postLease)
	mux.HandleFunc("POST "+podapi.PathLink, s.postLink)
	mux.HandleFunc("POST "+podapi.PathSignal, s.postSignal)
	mux.HandleFunc("POST "+podapi.PathPreflight, s.postPreflight)
	mux.HandleFunc("POST "+podapi.PathStdin, s.postStdin)
	mux.HandleFunc("POST "+podapi.PathFinal, s.postFinal)
	mux.HandleFunc("POST "+podapi.PathSettle, s.postSettle)
	mux.HandleFunc("POST "+podapi.PathKill, s.postKill)
	mux.HandleFunc("GET "+podapi.PathEvents, s.getEvents)
	mux.HandleFunc("GET "+podapi.PathOutput, s.getOutput)
	mux.HandleFunc("POST "+podapi.PathOutputAck, s.postOutputAck)
	if s.directory != nil {
		mux.HandleFunc("POST "+podapi.PathFabric, answerDirectory(s.directory))
	}
	s.standbyRoutes(mux)
	return mux
}

// answerJSON answers with v. Errors are ignored, as the client may be gone.
func answerJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the status line is out: too late for an error
}

// decode reads the body into v; on failure it sends the error response itself.
func decode(w http.ResponseWriter, r *http.Request, v any) bool {
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(v); err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "malformed request: %w", err))
		return false
	}
	return true
}

// stale reports whether a header is of an older term or incarnation than the pod has seen. If so, it
// sends the response itself.
func (s *supervisor) stale(w http.ResponseWriter, h podapi.Header) bool {
	st := s.phases.Look()
	cur := s.currentHeader()
	if h.Job == cur.Job && h.Term >= st.Term && h.Incarnation >= cur.Incarnation {
		return false
	}
	apierror.Write(w, apierror.New(apierror.Stale, "stale: job %d term %d incarnation %d, this is job %d term %d incarnation %d",
		h.Job, h.Term, h.Incarnation, cur.Job, st.Term, cur.Incarnation))
	return true
}

func (s *supervisor) postPhase(w http.ResponseWriter, r *http.Request) {
	var q podapi.PhaseRequest
	if !decode(w, r, &q) {
		return
	}
	if s.standing.Load() {
		apierror.Write(w, apierror.New(apierror.Refused, "%s: the pod is on standby", q.Op))
		return
	}
	reply, err := s.phases.Handle(r.Context(), q)
	if err == nil {
		answerJSON(w, reply)
		return
	}
	no := podapi.PhaseFailure{PhaseReply: reply, Error: *apierror.Of(err)}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(no.Code.Status())
	_ = json.NewEncoder(w).Encode(no) // as answerJSON
}

func (s *supervisor) postLease(w http.ResponseWriter, r *http.Request) {
	var l podapi.Lease
	if !decode(w, r, &l) || s.stale(w, l.Header) {
		return
	}
	s.lease.Renew(time.Duration(l.SentNS), time.Duration(l.TTLMS)*time.Millisecond)
	s.phases.Heard(l.Progress)
	const longest = 300                                           // the daemon reads only a short answer
	count, awaited := int64(progress.Count()), s.phases.Awaited() //nolint:gosec // it rises a few times a second
	work := meter.Reading{Stage: meter.Work, Done: count, Total: count, Awaited: awaited[:min(len(awaited), longest)]}
	answerJSON(w, append(s.board.Readings(), work))
}

func (s *supervisor) postLink(w http.ResponseWriter, r *http.Request) {
	var l podapi.Link
	if !decode(w, r, &l) {
		return
	}
	// The pod is built, and stays, whether the caller waits or not.
	var err error
	if ctx := context.WithoutCancel(r.Context()); s.spec.Standby && l.Book != nil {
		err = s.call(ctx, l)
	} else {
		err = s.build(ctx)
	}
	var no *launch.StartError
	switch {
	case errors.As(err, &no):
		apierror.Write(w, apierror.New(apierror.Internal, "%w", err).WithExit(no.Exit()))
	case err != nil:
		apierror.Write(w, err)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

func (s *supervisor) postSignal(w http.ResponseWriter, r *http.Request) {
	var x podapi.Signal
	if !decode(w, r, &x) || s.stale(w, x.Header) {
		return
	}
	if x.Signal < 1 || x.Signal > 64 {
		apierror.Write(w, apierror.New(apierror.Malformed, "signal %d: there is none", x.Signal))
		return
	}
	var err error
	if sig := unix.Signal(x.Signal); sig == unix.SIGKILL { // as in endPod: other pods must not notice
		s.lifelines.Announce(r.Context())
		err = s.procs.KillAll(r.Context())
		s.procs.Holds.Drop(launch.ByPeer) // a hold would delay the end of the output
	} else {
		err = s.procs.Signal(sig)
	}
	if err != nil {
		apierror.Write(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (s *supervisor) postStdin(w http.ResponseWriter, r *http.Request) {
	if !s.stdio.TakesInput() {
		apierror.Write(w, apierror.New(apierror.NoSuch, "rank 0 is not in this pod"))
		return
	}
	off, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil || off < 0 {
		apierror.Write(w, apierror.New(apierror.Malformed, "offset=%q: not a number", r.URL.Query().Get("offset")))
		return
	}
	if !s.phases.Look().Restored() { // the input read up to the epoch is in the image
		apierror.Write(w, apierror.New(apierror.Unavailable, "rank 0 is not restored yet"))
		return
	}
	taken, err := s.stdio.Take(r.Context(), off, r.Body, r.URL.Query().Get("eof") == "1")
	if err != nil {
		var gap *stdio.OffsetError
		switch {
		case errors.As(err, &gap):
			err = apierror.New(apierror.Stale, "%w", err) // Status.StdinOffset says where to continue
		case errors.Is(err, stdio.ErrClosed), r.Context().Err() != nil:
			err = apierror.New(apierror.Unavailable, "%w", err)
		}
		apierror.Write(w, err)
		return
	}
	answerJSON(w, taken)
}

func (s *supervisor) postFinal(w http.ResponseWriter, r *http.Request) {
	if err := s.files.Final(r.Context()); err != nil {
		apierror.Write(w, apierror.New(apierror.NotNow, "%w", err))
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (s *supervisor) postSettle(w http.ResponseWriter, _ *http.Request) {
	if over, _ := s.stopWriting(); !over {
		apierror.Write(w, apierror.New(apierror.NotNow, "a file server does not answer"))
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (s *supervisor) postKill(w http.ResponseWriter, _ *http.Request) {
	if err := s.endPod(); err != nil {
		apierror.Write(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
	_ = http.NewResponseController(w).Flush() // as answerJSON
	s.end(errKilled)
}

func (s *supervisor) getEvents(w http.ResponseWriter, r *http.Request) {
	from, err := strconv.ParseUint(r.URL.Query().Get("from"), 10, 64)
	if err != nil {
		from = 1
	}
	enc, flush := jsonLines(w)
	for {
		events, err := s.events.From(r.Context(), from)
		if err != nil {
			return
		}
		for _, e := range events {
			if enc.Encode(e) != nil {
				return
			}
			from = e.Seq + 1
		}
		if flush() != nil {
			return
		}
	}
}

// status describes the pod.
func (s *supervisor) status() podapi.Status {
	now := s.phases.Look()
	inMPI := s.mpi.Phases()
	st := podapi.Status{
		Pod: s.spec.Placement.Pod, Node: s.spec.Node,
		Epoch: now.Seen, SupervisorPID: unix.Getpid(), StdinOffset: s.stdio.InputOffset(), Progress: progress.Count(),
	}
	st.InitPID, st.Header = s.procs.InitPID(), s.currentHeader()
	st.Term, st.Attempt = now.Term, now.Attempt.Number
	for _, r := range s.procs.Ranks() {
		st.Ranks = append(st.Ranks, podapi.RankStatus{
			Rank: r.Rank, PID: r.PID, InnerPID: r.Inner, Exit: r.Exit, InMPI: inMPI[r.Rank] == pmi.InMPI,
		})
	}
	switch st.State = now.Stage.String(); {
	case s.procs.AllEnded():
		st.State = "ended"
	case st.InitPID == 0:
		st.State = "building"
	case st.State == "running" && s.procs.Holds.Any():
		st.State = "suspended"
	}
	return st
}
