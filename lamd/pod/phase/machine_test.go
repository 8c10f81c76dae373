package phase

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// fakeWork records what the state machine asks for.
type fakeWork struct {
	mu    sync.Mutex
	log   []string
	block podapi.Op           // this op waits for the end of its context
	fail  map[podapi.Op]error // these fail
}

func (w *fakeWork) say(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, fmt.Sprintf(format, args...))
}

func (w *fakeWork) Do(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	w.mu.Lock()
	block, fail := w.block == q.Op, w.fail[q.Op]
	w.mu.Unlock()
	w.say("%s %d", q.Op, q.Epoch)
	if block {
		<-ctx.Done()
		return podapi.PhaseReply{}, ctx.Err()
	}
	return podapi.PhaseReply{Bytes: int64(q.Epoch)}, fail
}

func (w *fakeWork) GiveUp(_ context.Context, e job.Epoch) error { w.say("give up %d", e); return nil }

func (w *fakeWork) Renamed(h podapi.Header) { w.say("incarnation %d", h.Incarnation) }

func (w *fakeWork) said() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := strings.Join(w.log, ", ")
	w.log = nil
	return s
}

func newTestPhases(t *testing.T, restore bool) (*Machine, *fakeWork) {
	t.Helper()
	w := &fakeWork{fail: map[podapi.Op]error{}}
	start := time.Now()
	h := podapi.Header{Term: 1, Job: 7, Incarnation: 1}
	return New(Config{
		Header: h, Restore: restore, Work: w, Void: func(any) error { return nil },
		Now: func() time.Duration { return time.Since(start) }, Log: zerolog.Nop(),
	}), w
}

// request is an op of incarnation 1.
func request(op podapi.Op, e job.Epoch, attempt uint64) podapi.PhaseRequest {
	return podapi.PhaseRequest{Header: podapi.Header{Term: 1, Job: 7, Incarnation: 1, Attempt: attempt}, Op: op, Epoch: e, DeadlineMS: 1000}
}

// carried is what codeOf says of an op that was carried out.
const carried apierror.Code = ""

// codeOf sends an op, and returns the code of its error.
func codeOf(t *testing.T, p *Machine, q podapi.PhaseRequest) apierror.Code {
	t.Helper()
	_, err := p.Handle(t.Context(), q)
	if err != nil && apierror.CodeOf(err) == "" {
		t.Fatalf("%s: an error without a code: %v", q.Op, err)
	}
	return apierror.CodeOf(err)
}

func wantCode(t *testing.T, p *Machine, want apierror.Code, qs ...podapi.PhaseRequest) {
	t.Helper()
	for _, q := range qs {
		if got := codeOf(t, p, q); got != want {
			t.Errorf("%s epoch %d attempt %d: %q, want %q (pod is %s)", q.Op, q.Epoch, q.Attempt, got, want, p.Look().Stage)
		}
	}
}

func wantSaid(t *testing.T, w *fakeWork, want string) {
	t.Helper()
	if got := w.said(); got != want {
		t.Errorf("work: %s; want %s", got, want)
	}
}

func TestCheckpointInOrder(t *testing.T) {
	p, w := newTestPhases(t, false)
	for _, op := range []podapi.Op{podapi.OpCaptureSend, podapi.OpResume, podapi.OpWrite, podapi.OpCommit, podapi.OpRelease, podapi.OpRollback, podapi.OpRestore} {
		wantCode(t, p, apierror.Refused, request(op, 1, 1))
	}
	all := []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite, podapi.OpCommit}
	for _, op := range all {
		wantCode(t, p, carried, request(op, 1, 1), request(op, 1, 1)) // a repetition is answered from memory
	}
	wantSaid(t, w, "freeze 1, capture-send 1, capture-recv 1, resume 1, write 1, commit 1")
	wantCode(t, p, apierror.Refused, request(podapi.OpFreeze, 1, 2)) // an epoch is not used twice
	wantCode(t, p, carried, request(podapi.OpFreeze, 2, 3), request(podapi.OpAbandon, 2, 3), request(podapi.OpFreeze, 3, 4))
	wantCode(t, p, apierror.Stale, request(podapi.OpCaptureSend, 2, 3))   // of the attempt before
	wantCode(t, p, apierror.Refused, request(podapi.OpCaptureSend, 9, 4)) // of another epoch
	if p.Look().Seen != 1 {
		t.Errorf("committed epoch %d", p.Look().Seen)
	}
}

// TestPrepared: a pod whose programs were asked goes on with the freeze of the same attempt. Any
// other end of it is told to them, also when the leader falls silent.
func TestPrepared(t *testing.T) {
	p, w := newTestPhases(t, false)
	wantCode(t, p, carried, request(podapi.OpPrepare, 1, 1), request(podapi.OpPrepare, 1, 1), request(podapi.OpFreeze, 1, 1), request(podapi.OpAbandon, 1, 1))
	wantSaid(t, w, "prepare 1, freeze 1, abandon 1")
	wantCode(t, p, carried, request(podapi.OpPrepare, 2, 2), request(podapi.OpFreeze, 3, 3), request(podapi.OpAbandon, 3, 3))
	wantSaid(t, w, "prepare 2, give up 2, freeze 3, abandon 3")
	wantCode(t, p, carried, request(podapi.OpPrepare, 4, 4))
	stop := request(podapi.OpStop, 0, 1)
	stop.Incarnation = 2
	wantCode(t, p, carried, stop)
	wantCode(t, p, apierror.Stale, request(podapi.OpPrepare, 5, 5))
	wantSaid(t, w, "prepare 4, give up 4, incarnation 2, stop 0")

	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- p.Watch(ctx) }()
		wantCode(t, p, carried, request(podapi.OpPrepare, 1, 1))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		wantSaid(t, w, "prepare 1, give up 1")
		wantCode(t, p, apierror.NotNow, request(podapi.OpFreeze, 1, 1))
		cancel()
		<-done
	})
}

func TestStaleRequests(t *testing.T) {
	p, w := newTestPhases(t, false)
	q := request(podapi.OpFreeze, 1, 5)
	q.Term = 3
	wantCode(t, p, carried, q)
	older := request(podapi.OpCaptureSend, 1, 5)
	other := request(podapi.OpFreeze, 2, 6)
	other.Term, other.Job = 3, 8
	future := request(podapi.OpFreeze, 2, 6)
	future.Term, future.Incarnation = 3, 2
	wantCode(t, p, apierror.Stale, older)
	wantCode(t, p, apierror.Refused, other, future)
	wantSaid(t, w, "freeze 1")
}

func TestFailedFreezeAndCapture(t *testing.T) {
	p, w := newTestPhases(t, false)
	w.fail[podapi.OpFreeze] = fmt.Errorf("unpaired: %w", podapi.ErrRetry)
	_, err := p.Handle(t.Context(), request(podapi.OpFreeze, 1, 1))
	if apierror.CodeOf(err) != apierror.NotNow {
		t.Fatalf("%v", err)
	}
	delete(w.fail, podapi.OpFreeze)
	w.fail[podapi.OpCaptureSend] = errors.New("no memory")
	wantCode(t, p, carried, request(podapi.OpFreeze, 1, 2))
	wantCode(t, p, apierror.Impossible, request(podapi.OpCaptureSend, 1, 2))
	wantCode(t, p, apierror.Refused, request(podapi.OpCaptureRecv, 1, 2))
	wantCode(t, p, carried, request(podapi.OpAbandon, 1, 2))
	wantSaid(t, w, "freeze 1, freeze 1, capture-send 1, abandon 1")
}

// A pod whose leader falls silent goes on by itself and voids the attempt,
// durably; the leader's next op is refused.
func TestDeadline(t *testing.T) {
	var void []byte
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		p.void = func(attempt any) (err error) { void, err = json.Marshal(attempt); return err }
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- p.Watch(ctx) }()
		wantCode(t, p, carried, request(podapi.OpFreeze, 1, 1), request(podapi.OpCaptureSend, 1, 1))
		time.Sleep(999 * time.Millisecond)
		synctest.Wait()
		wantSaid(t, w, "freeze 1, capture-send 1")
		time.Sleep(2 * time.Millisecond)
		synctest.Wait()
		wantSaid(t, w, "give up 1")
		wantCode(t, p, apierror.NotNow, request(podapi.OpFreeze, 1, 1))
		if _, err := p.Handle(ctx, request(podapi.OpCaptureRecv, 1, 1)); apierror.CodeOf(err) != apierror.NotNow {
			t.Errorf("%+v: the next attempt may succeed", err)
		}
		wantCode(t, p, carried, request(podapi.OpAbandon, 1, 1)) // is so already
		wantSaid(t, w, "")
		wantCode(t, p, carried, request(podapi.OpFreeze, 2, 2))
		cancel()
		<-done
	})
	if string(void) != `{"incarnation":1,"attempt":1}` {
		t.Errorf("void record: %s", void)
	}
}

// A recovery interrupts a checkpoint, wherever it is.
func TestStopInterrupts(t *testing.T) {
	for _, at := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureRecv, podapi.OpWrite} {
		p, w := newTestPhases(t, false)
		w.block = at
		ended := make(chan apierror.Code, 1)
		go func() {
			for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite} {
				q := request(op, 1, 1)
				q.DeadlineMS = 60_000
				if s := codeOf(t, p, q); s != carried {
					ended <- s
					return
				}
			}
		}()
		for w2 := ""; !strings.HasSuffix(w2, string(at)+" 1"); {
			time.Sleep(time.Millisecond)
			w.mu.Lock()
			w2 = strings.Join(w.log, ", ")
			w.mu.Unlock()
		}
		stop := request(podapi.OpStop, 0, 1)
		stop.Incarnation = 2
		wantCode(t, p, carried, stop)
		if s := <-ended; s != apierror.Impossible {
			t.Errorf("interrupted %s: %q", at, s)
		}
		back, release := request(podapi.OpRollback, 1, 1), request(podapi.OpRelease, 1, 1)
		back.Incarnation, release.Incarnation = 2, 2
		wantCode(t, p, apierror.Refused, release)
		wantCode(t, p, carried, back, release, release)
		wantCode(t, p, apierror.Stale, request(podapi.OpFreeze, 2, 9)) // of the old incarnation
		if !strings.HasSuffix(w.said(), "incarnation 2, stop 0, rollback 1, release 1") {
			t.Errorf("after %s: wrong order", at)
		}
	}
}

// A written epoch may be committed without this pod knowing: it is neither
// dropped by a stop nor replaced by a freeze.
func TestWrittenEpochIsKept(t *testing.T) {
	p, w := newTestPhases(t, false)
	for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite} {
		wantCode(t, p, carried, request(op, 1, 1))
	}
	wantCode(t, p, apierror.Refused, request(podapi.OpFreeze, 2, 2))
	stop := request(podapi.OpStop, 0, 1)
	stop.Incarnation = 2
	wantCode(t, p, carried, stop)
	if got := w.said(); strings.Contains(got, "give up") {
		t.Errorf("work: %s", got)
	}
}

func TestRebuiltPod(t *testing.T) {
	p, w := newTestPhases(t, true)
	wantCode(t, p, apierror.Refused, request(podapi.OpFreeze, 1, 1), request(podapi.OpStop, 0, 1), request(podapi.OpRelease, 4, 1))
	w.fail[podapi.OpRestore] = errors.New("no image")
	wantCode(t, p, apierror.Impossible, request(podapi.OpRestore, 4, 1))
	delete(w.fail, podapi.OpRestore)
	wantCode(t, p, carried, request(podapi.OpRestore, 4, 2), request(podapi.OpRelease, 4, 2), request(podapi.OpFreeze, 5, 3))
	if p.Look().Seen != 4 {
		t.Errorf("committed epoch %d", p.Look().Seen)
	}
}

// Files go back once in an attempt, on a survivor and on a rebuilt pod alike, and never
// while ranks run.
func TestFiles(t *testing.T) {
	p, w := newTestPhases(t, false)
	wantCode(t, p, apierror.Refused, request(podapi.OpFiles, 4, 1))
	wantCode(t, p, carried, request(podapi.OpStop, 4, 2))
	wantCode(t, p, apierror.Refused, request(podapi.OpFiles, 4, 3))
	wantCode(t, p, carried, request(podapi.OpFiles, 4, 2), request(podapi.OpFiles, 4, 2), request(podapi.OpRollback, 4, 2), request(podapi.OpRelease, 4, 2))
	wantCode(t, p, apierror.Refused, request(podapi.OpFiles, 4, 5))
	wantSaid(t, w, "stop 4, files 4, rollback 4, release 4")

	p, w = newTestPhases(t, true)
	w.fail[podapi.OpFiles] = errors.New("the disk is full")
	wantCode(t, p, apierror.Impossible, request(podapi.OpFiles, 4, 1))
	delete(w.fail, podapi.OpFiles)
	wantCode(t, p, carried, request(podapi.OpFiles, 4, 2), request(podapi.OpRestore, 4, 2), request(podapi.OpFiles, 4, 2), request(podapi.OpRelease, 4, 2))
	wantSaid(t, w, "files 4, files 4, restore 4, release 4")
}

// A load has its place before the rollback or restore. One that comes late would change the
// memory of ranks that are whole, or run.
func TestLoadComesFirst(t *testing.T) {
	p, w := newTestPhases(t, false)
	wantCode(t, p, apierror.Refused, request(podapi.OpLoad, 4, 1))
	wantCode(t, p, carried, request(podapi.OpStop, 4, 2), request(podapi.OpLoad, 4, 2), request(podapi.OpStop, 4, 3), request(podapi.OpRollback, 4, 3))
	wantCode(t, p, apierror.Refused, request(podapi.OpLoad, 4, 3))
	wantSaid(t, w, "stop 4, load 4, stop 4, rollback 4")

	p, w = newTestPhases(t, true)
	wantCode(t, p, carried, request(podapi.OpLoad, 4, 1), request(podapi.OpFiles, 4, 2), request(podapi.OpRestore, 4, 2))
	wantCode(t, p, apierror.Refused, request(podapi.OpLoad, 4, 2))
	wantSaid(t, w, "load 4, files 4, restore 4")
}

// The next recovery does not wait for files that an earlier one puts back.
func TestStopInterruptsFiles(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		wantCode(t, p, carried, request(podapi.OpStop, 4, 1))
		w.block = podapi.OpFiles
		long := request(podapi.OpFiles, 4, 1)
		long.DeadlineMS = 60_000
		begun := time.Now()
		var files sync.WaitGroup
		files.Go(func() { wantCode(t, p, apierror.Impossible, long) })
		synctest.Wait()
		next := request(podapi.OpStop, 4, 1)
		next.Incarnation = 2
		wantCode(t, p, carried, next)
		files.Wait()
		if took := time.Since(begun); took > 0 {
			t.Errorf("stopped after %v", took)
		}
	})
}

// Repetitions that come while the first one is under way get its answer.
func TestConcurrentRepetition(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		w.block = podapi.OpFreeze
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() { wantCode(t, p, apierror.Impossible, request(podapi.OpFreeze, 1, 1)) })
		}
		synctest.Wait()
		wantCode(t, p, apierror.NotNow, request(podapi.OpSuspend, 0, 1)) // busy
		wg.Wait()
		wantSaid(t, w, "freeze 1")
	})
}

// A suspension that waited for the end of a stall may reach the pod before the write does.
func TestWriteWaitsForASuspension(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume} {
			wantCode(t, p, carried, request(op, 1, 1))
		}
		w.said()
		w.block = podapi.OpSuspend
		var wg sync.WaitGroup
		wg.Go(func() { codeOf(t, p, request(podapi.OpSuspend, 0, 2)) })
		synctest.Wait()
		wantCode(t, p, carried, request(podapi.OpWrite, 1, 1))
		wg.Wait()
		wantSaid(t, w, "suspend 0, write 1")
	})
}

// Status words are the protocol's.
func TestStageNames(t *testing.T) {
	frozen := idle().after(podapi.OpFreeze)
	for s, want := range map[stage]string{
		idle(): "running", idle().after(podapi.OpPrepare): "running", frozen: "frozen", frozen.after(podapi.OpResume): "running",
		idle().after(podapi.OpStop): "stopped", without(unbuilt): "building", without(broken): "broken", without(unbuilt).after(podapi.OpRestore): "rebuilt",
	} {
		if s.String() != want {
			t.Errorf("%#v is %s", s, s)
		}
	}
}

// Work between ops can take seconds. A freeze that waited for it stalled all other pods
// that long, and so did the stop of a recovery.
func TestIdleWorkGivesWay(t *testing.T) {
	for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpStop} {
		faketime.Test(t, func(t *testing.T) {
			p, w := newTestPhases(t, false)
			idle := make(chan error, 1)
			go func() {
				idle <- p.Idle(t.Context(), func(ctx context.Context) error {
					select {
					case <-ctx.Done():
						w.say("gave way")
					case <-time.After(time.Minute):
					}
					return ctx.Err()
				})
			}()
			synctest.Wait()
			wantCode(t, p, carried, request(op, 1, 1))
			wantSaid(t, w, fmt.Sprintf("gave way, %s 1", op))
			if err := <-idle; !errors.Is(err, context.Canceled) {
				t.Errorf("%s: Idle returned %v", op, err)
			}
		})
	}
}
