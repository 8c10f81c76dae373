package pod

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/process/anonmem"
)

// surveyMax is how long a survey of running ranks may make no progress.
const surveyMax = 10 * time.Second

// postOutline tells a standby how the memory of the ranks has changed.
func (s *supervisor) postOutline(w http.ResponseWriter, r *http.Request) {
	var q podapi.Survey
	if !decode(w, r, &q) || s.stale(w, q.Header) {
		return
	}
	var o *anonmem.Outline
	var err error
	if q.Epoch != 0 {
		o, err = s.engine.Outline(q.Epoch, anonmem.Version(q.Base))
	} else {
		ctx, cancel := progress.WithTimeout(r.Context(), surveyMax)
		defer cancel()
		err = s.phases.Idle(ctx, func(ctx context.Context) (err error) {
			o, err = s.survey(ctx, anonmem.Version(q.Base))
			return err
		})
	}
	switch {
	case errors.Is(err, podapi.ErrRetry):
		apierror.Write(w, apierror.New(apierror.NotNow, "%w", err))
	case err != nil:
		apierror.Write(w, apierror.New(apierror.Impossible, "%w", err))
	case o == nil:
		apierror.Write(w, apierror.New(apierror.NotNow, "a checkpoint or a recovery is under way"))
	default:
		answerJSON(w, o)
	}
}

func (s *supervisor) survey(ctx context.Context, base anonmem.Version) (*anonmem.Outline, error) {
	if err := s.closeWires(ctx); err != nil {
		return nil, err
	}
	defer s.callbacks.Continue()
	s.procs.Holds.Freezing()
	if err := s.held(); err != nil {
		return nil, err
	}
	return s.engine.Survey(ctx, base)
}

// postPages sends pages of the last outline. A failure cuts the stream short.
func (s *supervisor) postPages(w http.ResponseWriter, r *http.Request) {
	var want anonmem.Want
	if !decode(w, r, &want) {
		return
	}
	conn, ok := bare(w, r)
	if !ok {
		return
	}
	defer conn.Close()
	ctx, task := meter.Begin(s.board.Attach(r.Context(), meter.Subject{}), meter.Move, want.Pages.Bytes())
	err := s.engine.SendPages(ctx, counted{conn, task}, want)
	if task.End(&err); err != nil {
		s.log.Warn().Err(err).Msg("memory not sent")
	}
}

// counted adds what is written to a task.
type counted struct {
	io.Writer
	task *meter.Task
}

func (c counted) Write(b []byte) (int, error) {
	n, err := c.Writer.Write(b)
	c.task.Add(n)
	return n, err
}

// bare answers a request with success and returns its connection, which pages then pass without framing.
func bare(w http.ResponseWriter, r *http.Request) (net.Conn, bool) {
	_, _ = io.Copy(io.Discard, r.Body) // the rest of it; the caller sends no more before our answer
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		apierror.Write(w, err)
		return nil, false
	}
	if u, ok := conn.(*net.UnixConn); ok {
		_ = u.SetWriteBuffer(4 << 20) // a wish
	}
	context.AfterFunc(r.Context(), func() { _ = conn.Close() }) // when the pod ends
	_, err = io.WriteString(conn, podapi.BareAnswer)
	return conn, err == nil
}

// stopStill is stop in a move: the ranks stand at the live epoch already. For a pod that leaves, its success
// is the fence.
func (s *supervisor) stopStill(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if !s.lease.Valid() {
		return podapi.PhaseReply{}, launch.ErrUnleased
	}
	r, err := s.engine.StopStill(ctx, q.Epoch)
	if err != nil {
		return r, err
	}
	s.left.Store(slices.Contains(q.Lost, s.spec.Placement.Pod))
	if s.left.Load() {
		s.lifelines.Close()
	} else {
		s.lifelines.Dismiss(q.Lost)
	}
	r.BookSum = podapi.BookSum(s.net.Book(), q.Lost)
	return r, s.stopWrites(ctx)
}

// rejoin is rollback in a move: nothing goes back.
func (s *supervisor) rejoin(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	x := s.tentative
	if x == nil || x.Epoch != q.Epoch {
		return podapi.PhaseReply{}, fmt.Errorf("nothing is captured of epoch %d", q.Epoch)
	}
	followMoves(s, q.NewBook(s.net.Book()))
	if err := s.files.Refresh(ctx); err != nil {
		return podapi.PhaseReply{}, err
	}
	r, err := s.engine.Rejoin(ctx, q)
	if err != nil {
		return r, err
	}
	r.Notes = append(r.Notes, s.listFindings(ctx)...)
	s.procs.PutBack(x.Exits)
	s.tentative = nil
	return r, s.putBack(x, q, false)
}

// standbyRoutes registers what brings a standby forward.
func (s *supervisor) standbyRoutes(mux *http.ServeMux) {
	mux.HandleFunc("POST "+podapi.PathOutline, s.postOutline)
	mux.HandleFunc("POST "+podapi.PathPages, s.postPages)
	mux.HandleFunc("GET "+podapi.PathImage+"/{epoch}/{file}", func(w http.ResponseWriter, r *http.Request) {
		epoch, _ := strconv.ParseUint(r.PathValue("epoch"), 10, 64) // there is no epoch 0
		f, err := s.engine.OpenInMemory(job.Epoch(epoch), r.PathValue("file"))
		if err != nil {
			apierror.Write(w, apierror.New(apierror.NoSuch, "%w", err))
			return
		}
		defer f.Close()
		http.ServeContent(w, r, "", time.Time{}, f)
	})
	mux.HandleFunc("GET "+podapi.PathStandby, func(w http.ResponseWriter, r *http.Request) { s.answerStandby(w, r, nil) })
	mux.HandleFunc("POST "+podapi.PathStandby, func(w http.ResponseWriter, r *http.Request) {
		var f podapi.Follow
		if decode(w, r, &f) {
			r = r.WithContext(context.WithoutCancel(r.Context())) // a change of leader does not waste what was read
			s.answerStandby(w, r, s.engine.Standby().Follow(r.Context(), f))
		}
	})
	mux.HandleFunc("POST "+podapi.PathAdvance, s.postAdvance)
	mux.HandleFunc("POST "+podapi.PathStore, s.postStore)
}

func (s *supervisor) answerStandby(w http.ResponseWriter, r *http.Request, failed error) {
	st, err := s.engine.Standby().State(r.Context())
	if r.Method == http.MethodPost {
		s.log.Info().AnErr("failure", failed).Str("version", st.Version).Int64("size_bytes", st.Bytes).Int64("lacks_bytes", st.Lacks).Msg("on standby")
	}
	if err = cmp.Or(failed, err); err != nil {
		apierror.Write(w, apierror.New(apierror.Impossible, "%w", err))
		return
	}
	answerJSON(w, st)
}

func (s *supervisor) postAdvance(w http.ResponseWriter, r *http.Request) {
	var o anonmem.Outline
	if !decode(w, r, &o) {
		return
	}
	if o.Shape == nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "an outline without processes"))
		return
	}
	want, err := s.engine.Standby().Advance(r.Context(), &o)
	out := podapi.Wanted{Bytes: want.Pages.Bytes()}
	if err == nil {
		out.Pages, err = json.Marshal(want)
	}
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Impossible, "%w", err))
		return
	}
	answerJSON(w, out)
}

// pagesIdle is how long a stream of pages may bring nothing.
const pagesIdle = 30 * time.Second

// impatient is a connection whose reads fail after pagesIdle.
type impatient struct{ net.Conn }

func (c impatient) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(pagesIdle)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

func (s *supervisor) postStore(w http.ResponseWriter, r *http.Request) {
	var want anonmem.Want
	if !decode(w, r, &want) {
		return
	}
	conn, ok := bare(w, r)
	if !ok {
		return
	}
	defer conn.Close()
	var out podapi.Stored
	err := s.engine.Standby().Store(r.Context(), want.Version, impatient{conn})
	if err == nil {
		out.Standby, err = s.engine.Standby().State(r.Context())
	}
	if err != nil {
		out.Failure = apierror.New(apierror.NotNow, "%w", err)
	}
	_ = json.NewEncoder(conn).Encode(out) // as answerJSON
}

// call turns a standby into the pod of a recovery, with its addresses and its first lease.
func (s *supervisor) call(ctx context.Context, l podapi.Link) error {
	i := slices.IndexFunc(l.Book, func(a job.PodAddress) bool { return a.Pod == s.spec.Placement.Pod })
	if h := s.currentHeader(); i < 0 || l.Header == nil || l.Header.Job != h.Job || l.Header.Incarnation != h.Incarnation {
		return apierror.New(apierror.Refused, "this pod stands by for incarnation %d of job %d", h.Incarnation, h.Job)
	}
	if err := s.build(ctx); err != nil || !s.standing.CompareAndSwap(true, false) {
		return err
	}
	s.engine.Standby().Call()
	s.header.Store(l.Header)
	s.net.Assume(l.Book[i], l.Book)
	return errors.Join(s.lease.Begin(time.Duration(s.spec.LeaseMS)*time.Millisecond), connectPod(s))
}
