package ledger

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

func TestLedgerVersions(t *testing.T) {
	for _, file := range []string{CallsName, "a/" + RecordName} {
		t.Run(file, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			l, err := Open(ctx, dir, system.Job{ID: "7", Run: "1"})
			formattest.Must(t, err)
			s, err := l.Claim(ctx, "a", command("./a"), "", nobody)
			formattest.Must(t, err)
			s.Record.EndedIn = "1"
			formattest.Must(t, s.Save(), s.Close())
			path := filepath.Join(l.Dir, file)
			formattest.Versions(t, path, "version", "1 1", func() (string, error) {
				var c Calls
				var r Record
				err := errors.Join(ReadJSON(filepath.Join(l.Dir, CallsName), &c), ReadJSON(s.RecordFile(), &r))
				return c.Run + " " + r.EndedIn, err
			})
			before := progtest.Tree(t, dir)
			formattest.Refused(t, path,
				func() error { _, err := Open(ctx, dir, system.Job{ID: "7", Run: "2"}); return err },
				func() error { _, err := Open(ctx, dir, system.Job{ID: "7", Run: "2", First: true}); return err },
				func() error { return Sweep(ctx, dir, over{}) },
				func() error { return removeJob(l.Dir) })
			if after := progtest.Tree(t, dir); after != before {
				t.Errorf("changed:%s", progtest.Difference(before, after))
			}
			if _, err := Resolve(ctx, dir, system.Job{ID: "8", Heir: "9"}, over{}, func(string) {}); err != nil {
				t.Errorf("another job in the same directory: %v", err)
			}
		})
	}
}
