package mpirun

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
	"github.com/lampause/lampause/test/faketime"
)

func TestLittleOutputIsAcknowledged(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		a, sent := newAcks(), make(chan int64, 100)
		go a.run(t.Context(), func(_ context.Context, batch []control.OutputAck) error {
			sent <- batch[0].Offset
			return nil
		})
		for _, offset := range []int64{5, 10} {
			a.add(control.OutputAck{FD: 1, Offset: offset}, 5, false)
			time.Sleep(10 * ackDelay)
			if n := len(sent); n != 1 || <-sent != offset {
				t.Fatalf("offset %d: %d requests, or another offset", offset, n)
			}
		}
	})
}

func TestRestartAfterAKilledClient(t *testing.T) {
	for stopped, want := range map[int64]string{2: "b\nresult\n", 100: "result\n"} {
		dirs := paths.Dirs{Runtime: controltest.Runtime(t)}
		pos := openPositions(dirs, 7)
		pos.reached(1)(0, stopped)
		pos.close(false)
		Restarted(dirs, 7, control.Cursor{{FD: 1}: 4}, nil)
		pos = openPositions(dirs, 7)
		at, err := pos.load()
		pos.close(true)
		r := newReader(false)
		r.replay.resume(at)
		r.take(t, frame(0, 0, "a\nb\nresult\n"))
		r.end(t)
		if err := errors.Join(err, r.replay.verdict()); err != nil || r.out.String() != want {
			t.Errorf("killed at %d: %q, %v", stopped, r.out.String(), err)
		}
	}
}

func TestStreamThatEndsBelowItsPositionFails(t *testing.T) {
	r := newReader(false)
	r.replay.resume(control.Cursor{{FD: 1}: 100})
	r.take(t, frame(0, 0, "result\n"))
	if r.end(t); r.replay.verdict() == nil {
		t.Error("the output counts as whole")
	}
}

func TestOutputFileLosesTheDiscardedRun(t *testing.T) {
	for _, rest := range []string{"", "new\n"} {
		path := filepath.Join(t.TempDir(), "out")
		to := newFiles(path, nil)
		r := newReplay(to, nil, nil)
		r.resume(control.Cursor{{FD: 1}: 2})
		err := errors.Join(os.WriteFile(path, []byte("a\ndiscarded\n"), 0o600), r.take(job.Output{FD: 1, Offset: 2, Data: []byte(rest), EOF: true}), to.close())
		got, err2 := os.ReadFile(path)
		if err := errors.Join(err, err2); err != nil || string(got) != "a\n"+rest {
			t.Errorf("%q, %v", got, err)
		}
	}
}
