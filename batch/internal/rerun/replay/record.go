package replay

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"

	"github.com/lampause/lampause/internal/files/writelog"
	"github.com/lampause/lampause/job"
)

// change is a path that is not in its latest recorded state.
type change struct {
	path string
	now  state
	file *file  // nil if it has no history
	step string // the running one whose program has written it, or ""
	lost bool   // that program has not removed it, yet it is gone
}

// changes compares the files with their history.
func (h *History) changes() ([]change, error) {
	states := h.search(h.rec.Seen)
	add := func(path string) {
		if h.exempt(path) || h.files[path] == nil && !job.Within(path, h.dirs) && !h.call.Follows(path) {
			return
		}
		if s, err := examine(path); err == nil { // restore reports what is out of reach
			states[path] = s
		}
	}
	logs := map[string]writelog.Log{}
	for _, name := range h.stepsIn(running) {
		log, err := writelog.Read(WriteLog(h.call.Store, name))
		if err != nil {
			return nil, err
		}
		logs[name] = log
		for path := range log {
			add(path)
		}
	}
	for path := range h.files {
		add(path)
	}
	for path := range h.outputs {
		add(path)
	}
	var all []change
	for path, now := range states {
		c := change{path: path, now: now, file: h.files[path]}
		if h.attribute(&c, logs); c.matters() {
			all = append(all, c)
		}
	}
	return all, nil
}

// attribute sets the step of a change. A resumed program writes to its open files without a new entry in its log.
func (h *History) attribute(c *change, logs map[string]writelog.Log) {
	expected := false
	if c.file != nil && h.is(c.file.Step, running) {
		c.step, expected = c.file.Step, true
	}
	for name, log := range logs {
		if exists, touched := log.Lookup(c.path); touched {
			c.step, expected = name, exists
		} else if c.step == "" && h.rec.Steps[name].Unlogged {
			c.step, expected = name, c.file != nil && c.file.latest().exists()
		}
	}
	c.lost = expected && !c.now.exists() && (c.file != nil || h.call.Follows(c.path))
}

func (c *change) matters() bool {
	if c.file == nil {
		return c.lost || c.now.regular() || c.now.dir() || c.now.Target != nil
	}
	v := c.file.latest()
	if c.lost && !v.exists() && v.Step != c.step { // written again since an earlier step
		return true
	}
	if !c.now.same(v.state) {
		return true
	}
	if !v.isCoarse() || v.Sum == "" || v.Size > tailSize && !v.Racy {
		return false
	}
	v.Racy = c.now.isRacy()
	return sumOf(c.path, v.Size) != v.Sum
}

// add records a change.
func (h *History) add(c change, by author) *file {
	f, v := c.file, version{state: c.now, Event: h.rec.Event, By: by, Step: c.step, Racy: c.now.isRacy()}
	if f == nil {
		f = &file{Path: []byte(c.path)}
		if by == byOthers && len(h.rec.Foreign) < maxFiles {
			h.rec.Foreign[hashOf(c.path)] = true
		}
		if by == byOthers || by != byProgram && h.rec.Foreign[hashOf(c.path)] || len(h.files) >= maxFiles {
			return f
		}
		if h.files[c.path] = f; len(h.files) == maxFiles {
			h.Notes = append(h.Notes, fmt.Sprintf("only %d files are protected from the lines that this script repeats after a requeue; lam sbatch repeats none", maxFiles))
		}
	} else if last := f.latest(); last.By == by && last.Step == c.step && !h.boundarySince(last.Event) {
		f.Versions = f.Versions[:len(f.Versions)-1] // no call returns to it
	}
	f.release()
	if f.Versions, f.Rewound = append(f.Versions, v), false; c.step != "" {
		f.Step = c.step
	}
	return f
}

func hashOf(path string) uint64 {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(path)) // cannot fail
	return hash.Sum64()
}

// boundarySince reports whether a step has begun or ended at an event or later.
func (h *History) boundarySince(event int) bool {
	for _, s := range h.rec.Steps {
		if max(s.Begin, s.End) >= event {
			return true
		}
	}
	return false
}

// record adds the changes since the last recording. Those of no program are attributed to rest. With
// trapped, the script may have been cleaning up meanwhile.
func (h *History) record(rest author, trapped bool) error {
	changes, err := h.changes()
	if err != nil {
		return err
	}
	h.rec.Event++
	for _, c := range changes {
		_, output := h.outputs[c.path]
		output = output || c.file != nil && c.file.Output
		switch {
		case c.lost && trapped:
			h.doubt(c, "was removed while the program was being stopped, probably by a trap of the script")
		case c.step != "":
			h.add(c, byProgram)
		case c.file != nil && (h.is(c.file.Step, stored) || trapped && !c.now.exists()), h.rec.Again && !output: // to be put back
		case h.live && rest == byOthers && c.file != nil && !output: // the program may be ahead of its log
		case rest != byOthers:
			h.add(c, rest).Output = output
			h.noteLine(c)
		case output:
			h.add(c, byProgram).Output = true
		case c.now.dir(): // the log has no mkdir
			h.add(c, byProgram)
		default:
			h.add(c, byOthers)
		}
	}
	h.rec.Seen, h.rec.Gap = h.now, false
	return nil
}

// doubt marks a file whose right state is unknown.
func (h *History) doubt(c change, what string) {
	if c.file == nil {
		c.file = h.add(c, byProgram)
	}
	c.file.Doubt, c.file.Exact = what, c.step == ""
}

// duringStep returns who has made the changes of no program, when a step is running.
func (h *History) duringStep() author {
	if h.rec.Gap { // a concurrent step has ended
		return byScript
	}
	return byOthers
}

// WithoutLog says that no journal logs the writes of the step's program. All that changes while it runs is then
// taken for its work.
func (h *History) WithoutLog(context.Context) error {
	if s := h.rec.Steps[h.call.Step]; s != nil {
		s.Unlogged = true
	}
	return nil
}

// Observe records the files while the step's program runs, in case the run is killed. resumable says that the
// program has a checkpoint.
//
// Expected errors: those of the file system.
func (h *History) Observe(ctx context.Context, resumable bool) error {
	if s := h.rec.Steps[h.call.Step]; s != nil {
		s.Resumable = resumable
	}
	h.live = true
	return h.recordAndCopy(ctx)
}

func (h *History) recordAndCopy(ctx context.Context) error {
	err := h.record(h.duringStep(), false)
	h.copyLatest(ctx, maxCopy, copyBudget)
	return err
}

// Finish records the files at the end of the step's program.
//
// Expected errors: those of the file system.
func (h *History) Finish(ctx context.Context) error {
	s := h.rec.Steps[h.call.Step]
	if !h.is(h.call.Step, running) {
		return nil
	}
	h.checkLines()
	h.rec.Again = false
	if err := h.recordAndCopy(ctx); err != nil {
		return err
	}
	s.Phase, s.End, h.rec.Gap = finished, h.rec.Event, true
	return os.RemoveAll(WriteLog(h.call.Store, h.call.Step))
}

// Suspend records the files when the run ends, and guards them until the next one. The step's program must
// have stopped. resumable is as for Observe; signalled says that the script has been told to end.
//
// Expected errors: those of the file system.
func (h *History) Suspend(ctx context.Context, resumable, signalled bool) error {
	if h.is(h.call.Step, running) {
		if err := h.record(h.duringStep(), resumable && signalled && h.rec.Traps); err != nil {
			return err
		}
		s := h.rec.Steps[h.call.Step]
		s.Phase, s.Resumable = stored, resumable
	}
	h.pin()
	if err := h.Save(); err != nil { // the run may be killed during the copies
		return err
	}
	h.copyLatest(ctx, suspendBudget, copyBudget+suspendBudget)
	h.lockUncopied()
	return nil
}

// Recover continues a history that was removed and put back from memory. The program's log of writes is lost, and
// so are the larger copies.
func Recover(ctx context.Context, h *History) error {
	if !h.is(h.call.Step, running) {
		return errors.New("the history of its files is lost")
	}
	for _, f := range h.files {
		for i, v := range f.Versions {
			if _, err := os.Stat(h.copyPath(v.Sum)); err != nil {
				f.Versions[i].Sum = ""
			}
		}
	}
	return h.WithoutLog(ctx)
}
