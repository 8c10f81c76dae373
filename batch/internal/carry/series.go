package carry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun/shell"
)

// series keeps apart the calls of one command by a script outside of a batch system. Finished calls run again there, so
// the first one would resume the checkpoint of a later one, with other inputs.
type series struct {
	jobs   JobList
	script *shell.Script
	into   string
	say    func(string)

	command, alike string // names for a finished call, without and with into
}

// claim returns the step of the call, given the one that has the name of its command. next claims another.
func (w *series) claim(ctx context.Context, s *ledger.Step, next func(ctx context.Context, name string) (*ledger.Step, error)) (_ *ledger.Step, err error) {
	w.command = fmt.Sprintf("%.8x", sha256.Sum256([]byte(s.Dir)))
	w.alike = fmt.Sprintf("%.8x", sha256.Sum256([]byte(s.Dir+"\x00"+w.into)))
	for name, n := s.Name, 2; !w.mayResume(&s.Record); n++ {
		w.say("not resuming " + s.Dir + ": this script has run the same command more than once, and that may be another call.\n" +
			"Give each call a --lam-name. The command alone continues that checkpoint, and lam clean removes it")
		if err := s.Close(); err != nil {
			return nil, err
		}
		if s, err = next(ctx, fmt.Sprint(name, "-", n)); err != nil {
			return nil, err
		}
	}
	r, lineage := &s.Record.Series, w.script.Lineage()
	if r.Script = cmp.Or(w.jobs.FindEnd(lineage, w.command), r.Script); r.Script != "" {
		r.Alike, r.Into = cmp.Or(w.jobs.FindEnd(lineage, w.alike), r.Alike), w.into
	}
	return s, nil
}

// mayResume reports whether this call is certainly the one that r describes, or was made to continue it.
func (w *series) mayResume(r *ledger.Record) bool {
	restarted := func(script string) bool { return script != "" && !shell.Lives(script) }
	if len(r.Runs) == 0 || !restarted(r.Series.Script) || !w.script.Since(r.Runs[len(r.Runs)-1].Began).Exists() {
		return true
	}
	return r.Series.Into == w.into && !restarted(r.Series.Alike)
}

// noteEnd records that the call has finished. w may be nil.
func (w *series) noteEnd() {
	if w != nil {
		w.jobs.NoteEnd(w.script.Lineage(), w.command, w.alike)
	}
}
