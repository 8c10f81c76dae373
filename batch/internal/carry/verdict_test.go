package carry

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// A finding of the second run decides the status at the end of the third, and when that is repeated.
func TestFindingsOutliveRuns(t *testing.T) {
	for _, want := range []struct {
		kind        job.NoteKind
		own, status int
	}{{job.NoteState, 0, 70}, {job.NoteFile, 0, 70}, {job.NoteFile, 3, 3}, {job.NoteInfo, 0, 0}} {
		dir := t.TempDir()
		faketime.Test(t, func(t *testing.T) {
			c := &cluster{begun: func(c *cluster) {
				switch c.notes = nil; c.system.run {
				case 1:
					time.AfterFunc(2*machine.FirstAfter, func() { c.end <- nodesLost })
				case 2:
					c.notes = job.Notes(want.kind, "/run/out")
					c.end <- nodesLost
				default:
					c.end <- unix.WaitStatus(want.own << 8)
				}
			}}
			for _, n := range []int{3, 1} {
				if runs, err := c.runs(t, dir); err != nil || runs != n || c.status.ExitStatus() != want.status {
					t.Errorf("%+v: status %d after %d runs, %v", want, c.status.ExitStatus(), runs, err)
				}
			}
		})
	}
}

// Another run would find the same changed files.
func TestConflictIsNotRequeued(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{refuse: &job.ConflictError{}, begun: func(c *cluster) {
			if c.system.run == 1 {
				time.AfterFunc(2*machine.FirstAfter, func() { c.end <- nodesLost })
			}
		}}
		if runs, err := c.runs(t, dir); runs != 2 || !errors.Is(err, job.ErrConflict) || !strings.Contains(err.Error(), system.JobVariable+"=7") {
			t.Errorf("%d runs, %v", runs, err)
		}
	})
	if all, err := ledger.List(dir); err != nil || len(all) != 1 || all[0].State != ledger.StateWaits || all[0].Epoch == 0 {
		t.Errorf("%+v, %v", all, err)
	}
}
