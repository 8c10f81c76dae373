package cli

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/cmd/lam/internal/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/script"
	"github.com/lampause/lampause/cmd/lam/internal/system"
	"github.com/lampause/lampause/internal/cmdline/progress"
	"github.com/lampause/lampause/internal/usertext"
)

// tracker returns what records a run whose checkpoints are below dir.
func tracker(a *App, o *batchOptions, dir string) *catalog.Tracker {
	t := &catalog.Tracker{Getenv: a.Env.Get, Whole: o.isJob()}
	if t.Whole {
		t.Flags = append(o.args(), "--lam-dir="+dir)
	}
	return t
}

// accepted returns what records the job of a submission, and tells a user at a terminal what will happen.
func accepted(ctx context.Context, a *App, o *batchOptions, s *script.Submission) func(id, cluster string) {
	began := time.Now()
	return func(id, cluster string) {
		dir := cmp.Or(o.dir, s.DefaultDir())
		name, identity, err := system.NewClient(a.Env.Get).Accepted(ctx, id, cluster)
		if err == nil {
			stored := cmp.Or(system.FileName(withSettings(func(string) string { return "" }, s.Settings.Variables)(system.JobVariable)), name)
			if l, err := ledger.Read(filepath.Join(dir, stored)); err == nil && stored != name && len(l.Steps) > 0 {
				if err := l.AddWaiting(ctx, name, identity, false); err != nil {
					a.Note("job %s is not recorded in %s until it runs: %v", id, l.Dir, err)
				}
			}
			err = catalog.IndexOf(a.Env.Get).Submitted(name, identity, s.Request().Name(), filepath.Join(dir, stored), began)
		}
		if progress.On(a.Stderr, "any") == nil || o.quiet {
			return
		}
		a.Note("job %s will be checkpointed into %s every %s and before its time limit, and requeued until it ends%s", id, dir, spanText(o.interval), limitsText(o))
		if err != nil {
			a.Note("once it runs, `lam job %s --lam-dir %s` shows it; it is not in your list of jobs: %v", id, usertext.ShellWord(dir), err)
		} else {
			a.Note("`lam job %s` shows whether it is protected; if it fails, `lam resume %[1]s` continues it", id)
		}
	}
}

func limitsText(o *batchOptions) (text string) {
	for _, name := range []string{"lam-max-time", "lam-max-runs"} {
		if f := o.flags.Lookup(name); o.given(name) && f.Value.String() != f.DefValue {
			text += " or reaches --" + name + "=" + f.Value.String()
		}
	}
	return cmp.Or(text, " (--lam-max-time and --lam-max-runs set a limit)")
}
