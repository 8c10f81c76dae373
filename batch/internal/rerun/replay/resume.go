package replay

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

const (
	// trapTime is how long after the last recording of a run its script may still have been cleaning up.
	trapTime = 5 * time.Minute
	// loopTime is how long before a call a change is surely that of the loop which repeats it.
	loopTime = time.Second
	// How far the times of files may be off: by a timer tick, or by rounding and other servers' clocks.
	localSlack, remoteSlack = 10 * time.Millisecond, 2 * time.Second
)

// arrive begins every call. At the first of a run, it records what has happened since the last run, and leaves
// what this run's script has done to be put back.
func (h *History) arrive(ctx context.Context) error {
	h.removeDecoys()
	trapped := h.rec.Traps
	if h.rec.Traps = h.call.Script.Traps(); h.rec.Run == h.call.Run {
		return nil
	}
	h.rec.Run, h.rec.Start = h.call.Run, h.now-int64(h.age+slack(h.call.Store)) // the earliest time of its changes
	if len(h.rec.Steps) == 0 {
		h.rec.Began, h.rec.Seen = h.rec.Start, h.rec.Start
		return nil
	}
	if h.call.Script.Idle() { // it has more likely done nothing than emptied a file in its first moment
		h.rec.Start = h.latestStart()
	}
	changes, err := h.changes()
	if err != nil {
		return err
	}
	h.rec.Event++
	for _, c := range changes {
		h.recordBetweenRuns(c, trapped)
	}
	for _, name := range h.stepsIn(running) {
		h.rec.Steps[name].Phase = stored
	}
	h.disarmLines()
	h.rec.Again, h.rec.Seen = true, h.now
	h.pin()
	h.copyLatest(ctx, maxCopy, copyBudget+suspendBudget)
	return h.Save() // before any file is replaced
}

// latestStart returns a time by which this run's script had certainly started. Both its age and the clock are coarse.
func (h *History) latestStart() int64 { return h.now - int64(h.age-shell.Tick-localSlack) }

func slack(dir string) time.Duration {
	if filesys.KindAt(dir).Local() {
		return localSlack
	}
	return remoteSlack
}

// recordBetweenRuns attributes a change that the first call of a run finds. Steps that still count as running were killed.
func (h *History) recordBetweenRuns(c change, trapped bool) {
	at, f := changedAt(c.path, c.now), c.file
	start := h.rec.Start
	if h.call.ByHand && c.step != "" && c.now.exists() { // the killed program may have written it a moment ago
		start = h.latestStart()
	}
	inThisRun := at >= start || f != nil && f.preparedAgain(c.now) || h.call.Looped && (c.step == "" || c.lost)
	killed := len(h.stepsIn(running)) > 0
	ranOn := h.rec.Gap || h.rec.Again || trapped && (killed || at < h.rec.Seen+int64(trapTime)) // the last script, after its last call
	stale := at < h.rec.Seen-int64(slack(h.call.Store))                                         // an earlier run has left it on this node
	switch {
	case f != nil && !f.Rewound && !inThisRun && !ranOn && c.step == "" && c.now.Inode == f.latest().Inode && f.latest().matches(c.path, c.now):
		f.latest().Modified = c.now.Modified // the restart has to see it, as when somebody has taken a lock file
	case f != nil && (f.Rewound || f.Doubt != "" || c.now.exists() && f.latest().matches(c.path, c.now) && (c.step == "" || inThisRun)):
	case c.step != "" && (c.lost && (inThisRun || trapped) || inThisRun && c.now.regular()):
		if h.rec.Steps[c.step].Resumable {
			h.doubt(c, "was changed or removed by the script, after a run that was killed before it could keep a copy")
		} else if f == nil || !f.writtenBy(byScript, byProgram) { // the journal takes it back to the step's start
			h.add(c, byProgram)
		}
	case h.call.Looped && killed && c.step == "" && f != nil && !f.Output && at < h.now-int64(loopTime+slack(h.call.Store)):
		h.doubt(c, "was changed around the time when the last run was killed, by the script or by somebody else")
	case c.step != "", f != nil && f.Output && c.now.exists() && (killed && h.isOpen(c.path) || !inThisRun && f.latest().isPrefixOf(c.path, c.now)):
		h.add(c, byProgram)
	case inThisRun:
	case f != nil && !f.writtenBy(byOthers) && (ranOn || stale) && (f.writtenBy(byProgram, byScript) || f.latest().isPrefixOf(c.path, c.now) && !h.shared(f)):
		if !f.known(c.now) {
			h.doubt(c, "was changed after the last step of the previous run, by the script or by somebody else")
		}
	case f == nil && h.rec.Gap && h.call.Appended.Match(c.path) && c.now.regular() && c.now.Size > 0:
		h.doubt(c, "was written after the last step of the previous run, and the script would append to it again")
	default:
		h.add(c, byOthers)
	}
}

// preparedAgain reports whether a file that a program has changed is once more as the script's first lines made it.
func (f *file) preparedAgain(now state) bool {
	first := &f.Versions[0]
	return first.By == byPrelude && f.writtenBy(byProgram) && now.regular() && first.matches(string(f.Path), now)
}

func (h *History) isOpen(path string) bool {
	_, open := h.outputs[path]
	return open
}

// Repeat rewinds the files to the end of the step, which finished in an earlier run. After a conflict they are
// in their latest state instead.
//
// Expected errors: those of the file system.
func (h *History) Repeat(ctx context.Context) error {
	s := h.rec.Steps[h.call.Step]
	if err := h.arrive(ctx); err != nil || s == nil {
		return err
	}
	if s.Phase != finished { // the run was killed before that was recorded
		if err := h.Begin(ctx); err != nil {
			return err
		}
		return h.Finish(ctx)
	}
	h.checkDoubts()
	h.checkAmbiguous(s)
	if !s.Concurrent {
		h.checkLines()
	}
	h.armLines(s)
	if len(h.conflicts) == 0 {
		h.restoreAll(ctx, func(f *file) *version {
			v := f.at(s.End)
			if v == nil && h.packs(f, s) {
				return &version{}
			}
			if v == nil || (s.Concurrent || !h.rec.Again) && v.Step != h.call.Step || !v.exists() && !f.writtenBy(byProgram) {
				return nil
			}
			return v
		})
	}
	switch {
	case len(h.conflicts) > 0:
		return h.Abandon(ctx)
	case len(h.stepsIn(stored)) == 0 && !h.boundarySince(s.End+1) && h.rec.Again: // the last run ended after this step
		h.checkCopies()
		h.rec.Gap = true
		return h.caughtUp()
	}
	h.noteRestored("as this step left them, for the lines that the script repeats (if those fail, use lam sbatch)")
	return nil
}

// packs reports whether the lines after a step have made f by compressing one of its files. They would refuse to
// overwrite it.
func (h *History) packs(f *file, s *step) bool {
	ext := filepath.Ext(string(f.Path))
	source := h.files[strings.TrimSuffix(string(f.Path), ext)]
	return source != nil && slices.Contains([]string{".gz", ".bz2", ".xz", ".zst"}, ext) && f.Versions[0].Event == s.End+1 &&
		source.at(s.End) != nil && source.at(s.End).Step == h.call.Step
}

// Begin precedes the start or restart of the step's program. It undoes what the repeated lines have done, or
// records what new lines have.
//
// Expected errors: those of the file system.
func (h *History) Begin(ctx context.Context) error {
	if h.is(h.call.Step, finished) { // its program could not be started
		return h.Repeat(ctx)
	}
	if err := h.arrive(ctx); err != nil {
		return err
	}
	s := h.rec.Steps[h.call.Step]
	if s != nil {
		h.checkDoubts()
		h.putBack(ctx)
		h.checkLines()
		if h.rec.Again && !s.Concurrent {
			h.checkCopies()
			h.disarmLines()
		}
	} else if h.rec.Again && len(h.stepsIn(stored)) == 0 {
		h.checkUntouched()
	}
	if len(h.conflicts) > 0 {
		return h.Abandon(ctx)
	}
	if s != nil {
		s.Phase, h.rec.Gap = running, false
		if err := h.caughtUp(); err != nil {
			return err
		}
	} else if err := h.beginNew(ctx); err != nil {
		return err
	}
	if unfinished := append(h.stepsIn(running), h.stepsIn(stored)...); len(unfinished) > 1 {
		for _, name := range unfinished {
			h.rec.Steps[name].Concurrent = true
		}
	}
	log := WriteLog(h.call.Store, h.call.Step)
	return errors.Join(os.RemoveAll(log), os.MkdirAll(log, 0o700))
}

func (h *History) beginNew(ctx context.Context) error {
	by := byScript
	if len(h.stepsIn(finished)) == 0 {
		by = byPrelude
	}
	if h.rec.Again && len(h.stepsIn(stored)) == 0 {
		h.rec.Again, h.rec.Seen = false, h.rec.Start
		h.release()
	}
	err := h.record(by, false)
	h.rec.Steps[h.call.Step] = &step{Command: h.call.Command, Phase: running, Begin: h.rec.Event}
	h.noteTested(h.rec.Steps[h.call.Step])
	h.copyLatest(ctx, maxCopy, copyBudget)
	return err
}

// Abandon leaves the files in their latest state, for a script that is about to be ended.
//
// Expected errors: those of the file system.
func (h *History) Abandon(ctx context.Context) error {
	if err := h.arrive(ctx); err != nil || !h.rec.Again {
		return err
	}
	h.restored = nil
	h.restoreAll(ctx, (*file).latest)
	h.noteRestored("as the last run left them")
	return nil
}

// putBack restores the latest versions, except where concurrent parts of the script may be at work.
func (h *History) putBack(ctx context.Context) {
	// The journal removes the directories of a step that starts again, and no log tells which those are.
	startedAgain := slices.ContainsFunc(h.stepsIn(running), func(name string) bool {
		s := h.rec.Steps[name]
		return s.Concurrent && !s.Resumable
	})
	h.restoreAll(ctx, func(f *file) *version {
		s := h.rec.Steps[f.Step]
		if v := f.latest(); startedAgain && s == nil && v.dir() && v.By == byProgram {
			return nil
		}
		if f.Step != h.call.Step && (!h.rec.Again || s != nil && s.Concurrent && (s.Phase == stored || f.Rewound)) {
			return nil
		}
		return f.latest()
	})
}

// restoreAll restores the versions that choose returns.
func (h *History) restoreAll(ctx context.Context, choose func(*file) *version) {
	var emptied []string
	for _, f := range h.sorted() {
		v := choose(f)
		if v == nil || h.is(f.Step, running) {
			continue
		}
		switch now, _ := examine(string(f.Path)); { // restore reports the error
		case now.dir() && !v.exists():
			emptied = append(emptied, string(f.Path))
		case f.Doubt == "" || !now.exists():
			h.restore(ctx, f, v)
		}
	}
	for _, dir := range slices.Backward(emptied) {
		if !job.Within(h.call.Dir, []string{dir}) && !h.call.Crowded(dir) {
			_ = os.Remove(dir) // unless it holds anything else
		}
	}
}

// caughtUp follows the restoring for a step that runs on. What differs now is accepted.
func (h *History) caughtUp() (err error) {
	h.noteRestored("as they were before the script ran again")
	h.rec.Again = h.rec.Again && len(h.stepsIn(stored)) > 0
	h.release()
	for path, f := range h.files {
		v := f.latest()
		if now, err := examine(path); err == nil && !now.same(v.state) && (v.By == byPrelude || v.By == byScript && v.matches(path, now)) {
			v.state, v.Sum = now, "" // else it would seem changed by others
		}
	}
	h.rec.Seen, err = clock(h.call.Store)
	return err
}

// release drops the guards of the files that no stored step needs any more.
func (h *History) release() {
	for _, f := range h.files {
		if f.Step == h.call.Step || !h.rec.Again && !h.is(f.Step, stored) && !f.Rewound {
			ctime, v := f.Ctime, f.latest()
			if f.release(); v.Size > maxCopy {
				v.Sum = ""
			}
			if ctime != 0 {
				if now, _ := examine(string(f.Path)); now.same(v.state) && now.Mode == v.Mode {
					h.Unpinned[string(f.Path)] = ctime
				}
			}
			f.Doubt = ""
		}
	}
}

func (h *History) noteRestored(how string) {
	if len(h.restored) > 0 {
		h.Notes = append(h.Notes, "put files back "+how+": "+listOf(h.restored))
	}
	h.restored = nil
}

// listOf names the first few paths.
func listOf(paths []string) string {
	const named = 5
	if n := len(paths); n > named {
		return fmt.Sprintf("%s, and %d more", strings.Join(paths[:named], ", "), n-named)
	}
	return strings.Join(paths, ", ")
}
