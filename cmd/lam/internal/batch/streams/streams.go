package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
)

// Streams are the standard streams of a program over the runs of its job.
//
// The program writes to files directly, and a file is put back to where it was at the
// checkpoint. The reader of a pipe is a new process in every run, so it is given
// everything again, through a spool. That reader may write to the script's output
// itself. So with a pipe the script's output goes back to where it was when the
// program began, and what the program wrote there is given again as well.
type Streams struct {
	program Stdio // what the program is given
	own     Stdio
	step    stepOutputs
	Config  Config
	again   bool           // everything is given again in every run
	Replays bool           // a pipe gets output of an earlier run
	files   []file         // that are put back, each once; number is 0 where only the script writes
	spools  map[int]*spool // by number, each once
	input   *os.File       // a pipe at standard input; nil for anything else
	refill  sync.WaitGroup // ends when the script has written all of its own pipe again

	inherited inheritance
	inputFile *ledger.InputFile // at the last checkpoint
	unwatch   []func()          // each stops an appendWatch
}

// Open makes the streams as they were at from, nil for the start of the program.
// writes is false for a program that ended in an earlier run.
func (t *Streams) Open(ctx context.Context, step *ledger.Step, own Stdio, from *ledger.Mark, writes bool) error {
	*t = Streams{program: own, own: own, step: stepOutputs{step}, Config: t.Config, spools: map[int]*spool{}, inherited: inheritance{own: t.Config.Inherited, keep: t.Config.KeepChanged}}
	more, same, err := t.openInherited(ctx, from)
	if err != nil {
		t.Drop()
		return err
	}
	err = t.openInput(ctx, from)
	out, err1 := own[1].Stat()
	errs, err2 := own[2].Stat()
	if err = errors.Join(err, err1, err2); err != nil {
		return fmt.Errorf("standard streams: %w", err)
	}
	t.again = isPipe(out) || isPipe(errs) || slices.ContainsFunc(more, t.readerPrints)
	outputs := []int{1, 2}
	if os.SameFile(out, errs) { // 2>&1
		outputs = outputs[:1]
	}
	through := map[int]string{} // files of the spools
	for _, i := range slices.Concat(outputs, more) {
		if through[i], err = t.openOutput(ctx, i, from, writes); err != nil {
			return err
		}
	}
	if err := t.openScripts(ctx, more, from, writes); err != nil {
		return err
	}
	for i, path := range through {
		if path != "" {
			t.rewindReaders(i, path, from != nil)
		}
	}
	for i, path := range through { // only now: their readers write to what was put back
		if path != "" {
			err = errors.Join(err, t.spool(i, path, from))
		}
	}
	if err != nil {
		t.Drop()
		return err
	}
	if len(outputs) == 1 {
		t.program[2] = t.program[1]
	}
	for num, first := range same {
		if t.inherited.program[num] = t.inherited.program[first]; first < len(t.program) {
			t.inherited.program[num] = t.program[first]
		}
	}
	return nil
}

// ownFile returns descriptor i of the script.
func (t *Streams) ownFile(i int) *os.File {
	if i < len(t.own) {
		return t.own[i]
	}
	return t.inherited.own[i]
}

func isPipe(st os.FileInfo) bool { return st.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 }

// openOutput puts the file at output i back. For an output that is given again, it
// returns the file that the spool uses.
func (t *Streams) openOutput(ctx context.Context, i int, from *ledger.Mark, writes bool) (through string, err error) {
	st, err := t.ownFile(i).Stat()
	if err != nil {
		return "", err
	}
	f, ok, err := regular(t.ownFile(i), t.step.Ledger.Job.Outputs)
	if err != nil {
		return "", err
	}
	f.number, f.copy = i, filepath.Join(t.step.Dir, fmt.Sprintf("output.%d", i))
	t.Replays = t.Replays || isPipe(st) && from != nil && from.Written(i) > 0
	if isPipe(st) || ok && t.again && (f.owner == ofScript || f.owner == ofCall && i < len(t.own)) {
		if ok && f.owner == ofScript {
			err = t.step.begin(ctx, f, from, true, writes)
		}
		return f.copy, err
	}
	if !ok {
		return "", nil
	}
	t.files = append(t.files, f)
	switch {
	case f.owner == ofScript:
		err = t.step.begin(ctx, f, from, false, writes)
	case f.owner == ofCall:
		if err = t.step.beginOwn(ctx, f, from, writes); err != nil {
			err = fmt.Errorf("put %s back to where it was: %w", f.path, err)
		}
	case from == nil:
		t.step.beganAt(f.path, st.Size())
	}
	if f.owner == ofCall && err == nil { // what follows it in the copy was lost
		err = cut(f.copy, from, i)
	}
	return "", err
}

// spool puts a spool between the program and its output i.
func (t *Streams) spool(i int, path string, from *ledger.Mark) error {
	have := int64(0)
	if from != nil {
		have = from.Written(i)
	}
	s, err := newSpool(path, have, t.ownFile(i), lastWords)
	if err != nil {
		return err
	}
	if t.spools[i] = s; i < len(t.program) {
		t.program[i] = s.end
	} else {
		t.inherited.program[i] = s.end
	}
	return nil
}

// openScripts puts the output of the script back where the program does not write to
// it: the script repeats its lines, and so do readers of pipes.
func (t *Streams) openScripts(ctx context.Context, inherited []int, from *ledger.Mark, writes bool) error {
	var seen []os.FileInfo
	for _, i := range append([]int{1, 2}, inherited...) {
		st, err := t.ownFile(i).Stat()
		if err != nil {
			return err
		}
		seen = append(seen, st)
	}
	for _, o := range t.step.Ledger.Job.Outputs {
		st, err := os.Stat(o.Path)
		if err != nil || !o.Appends || !st.Mode().IsRegular() || slices.ContainsFunc(seen, func(s os.FileInfo) bool { return os.SameFile(s, st) }) {
			continue // another node's, or nothing that could be put back
		}
		seen = append(seen, st)
		out, err := os.OpenFile(o.Path, os.O_RDWR|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		f := file{File: out, path: o.Path, appends: true, owner: ofScript}
		if err := t.step.begin(ctx, f, from, t.again, writes); err != nil {
			return errors.Join(err, out.Close())
		}
		if !t.again {
			t.files = append(t.files, f)
		}
	}
	return nil
}

// openInput looks at standard input. A file is read from where the program, or the one
// before it in the script, stood. A pipe is given to the program as it is; in a later
// run, in which the script writes all of it again, the program gets what it had not
// read.
func (t *Streams) openInput(ctx context.Context, from *ledger.Mark) error {
	st, err := t.own[0].Stat()
	if err != nil {
		return err
	}
	if isPipe(st) {
		t.input = t.own[0]
	}
	if from != nil && st.Mode().IsRegular() {
		if err := seekInput(ctx, from, t.own[0]); err != nil {
			return fmt.Errorf("standard input: %w", err)
		}
	}
	if from == nil || !from.Piped {
		return nil
	}
	if t.input != nil { // its writer must not see a broken pipe
		t.refill.Go(func() { _, _ = io.Copy(io.Discard, t.own[0]) }) //nolint:errcheck // discarded anyway
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	t.program[0], t.input = r, r
	if len(from.Input) > 0 {
		if _, err := unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, len(from.Input)); err != nil {
			return errors.Join(fmt.Errorf("standard input: %w", err), w.Close())
		}
		_, err = w.Write(from.Input)
	}
	return errors.Join(err, w.Close())
}

// Started closes our copies of what only the program needs, once it runs.
func (t *Streams) Started() error {
	var err error
	for _, s := range t.spools {
		err = errors.Join(err, s.end.Close())
	}
	return err
}

// errOpenPipe says why a program that reads from a pipe is not checkpointed yet.
var errOpenPipe = errors.New("standard input is a pipe that somebody still writes to: what the program has read of it would be missing in the next run (run the whole pipeline below lam: sh -c '... | ...')")

// Mark returns where the streams are; the program is frozen.
func (t *Streams) Mark() (m ledger.Mark, err error) {
	if t.input != nil {
		left, whole, err := leftInPipe(t.input)
		if err != nil {
			return m, err
		}
		if !whole {
			return m, errOpenPipe
		}
		m.Piped, m.Input = true, left
	}
	if err = t.written(&m); err == nil {
		err = t.sampleOutputs(&m)
	}
	return m, err
}

// written notes how much the program has written, and read from a file.
func (t *Streams) written(m *ledger.Mark) (err error) {
	if st, serr := t.own[0].Stat(); serr == nil && st.Mode().IsRegular() {
		if m.At, err = t.own[0].Seek(0, io.SeekCurrent); err != nil {
			return err
		}
	}
	if err := t.markInherited(m); err != nil {
		return err
	}
	for i, s := range t.spools {
		at, err := s.mark()
		if err != nil {
			return fmt.Errorf("keep what was written to a pipe: %w", err)
		}
		m.SetWritten(i, at)
	}
	m.Outputs = map[string]int64{}
	for _, f := range t.files {
		at, err := f.end()
		if err != nil {
			return err
		}
		if f.owner == ofCall {
			m.SetWritten(f.number, at)
		} else {
			m.Outputs[t.step.Ledger.Job.OutputKey(f.path)] = at
		}
	}
	return nil
}

// Ended notes how the streams were left by a program that has ended.
func (t *Streams) Ended(m *ledger.Mark) error {
	if t.input != nil {
		_, whole, err := leftInPipe(t.input)
		if err != nil {
			return err
		}
		m.Piped = whole // else its writer sees a broken pipe
	}
	if err := t.written(m); err != nil {
		return err
	}
	return t.keepWhole(m)
}

// Keep copies the files up to their marks, so that the next run can put them back.
func (t *Streams) Keep(ctx context.Context, m *ledger.Mark) error {
	var err error
	script := false
	for _, f := range t.files {
		script = script || f.owner == ofScript
		if f.owner == ofCall {
			err = errors.Join(err, f.keepOwn(m.Written(f.number)))
		}
	}
	if !script || err != nil {
		return err
	}
	l := t.step.Ledger
	return l.Update(ctx, func(c *ledger.Calls) error {
		for _, f := range t.files {
			if f.owner != ofScript {
				continue
			}
			key := l.Job.OutputKey(f.path)
			if err := checkBudget(l.CopyOf(key), c.Outputs[key].Copied, m.Outputs[key]); err != nil {
				return err
			}
			err = errors.Join(err, t.step.mark(c, f, m.Outputs[key]))
		}
		return err
	})
}

// SetEager turns the back-pressure of readers off, or on again.
func (t *Streams) SetEager(eager bool) {
	for _, s := range t.spools {
		s.setEager(eager)
	}
}

// Drain waits until all that the program wrote before its end is passed on.
func (t *Streams) Drain() error {
	err := t.inherited.stopFeeds()
	for _, s := range t.spools {
		err = errors.Join(err, s.drain())
	}
	t.refill.Wait()
	t.stopWatches()
	return err
}

// Drop leaves what was not passed on yet to the next run.
func (t *Streams) Drop() {
	_ = t.inherited.stopFeeds() //nolint:errcheck // a checkpoint has reported it
	for _, s := range t.spools {
		s.drop()
	}
	t.stopWatches()
}

func (t *Streams) stopWatches() {
	for _, stop := range t.unwatch {
		stop()
	}
}

// Config is set before the streams are opened.
type Config struct {
	Inherited   Inherited
	KeepChanged bool // as job.ConflictKeep
	Caller      int  // pid of the command in the script, if that is another process
}

// Opened reports whether the streams have been opened.
func (t *Streams) Opened() bool { return t.step.Step != nil }

// ForProgram returns what the program is given.
func (t *Streams) ForProgram() (Stdio, Inherited) { return t.program, t.inherited.program }

// OwnFile returns the path of f if it was opened with > for one call of a script, else "".
func OwnFile(f *os.File, ofScript []system.Output) (string, error) {
	out, ok, err := regular(f, ofScript)
	if !ok || out.owner != ofCall {
		return "", err
	}
	return out.path, nil
}

// AwaitReaders waits until the commands of the pipeline after f have opened their files.
func AwaitReaders(f *os.File) { appendedByReaders(host.Target(os.Getpid(), int(f.Fd()))) }
