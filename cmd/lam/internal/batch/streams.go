package batch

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
)

// streams are the standard streams of a program over the runs of its job.
//
// The program writes to files directly, and a file is put back to where it was at the
// checkpoint. The reader of a pipe is a new process in every run, so it is given
// everything again, through a spool. That reader may write to the script's output
// itself. So with a pipe the script's output goes back to where it was when the
// program began, and what the program wrote there is given again as well.
type streams struct {
	program Stdio // what the program is given
	own     Stdio
	step    *Step
	again   bool           // everything is given again in every run
	replays bool           // a pipe gets output of an earlier run
	files   []file         // that are put back, each once; number is 0 where only the script writes
	spools  map[int]*spool // by number, each once
	input   *os.File       // a pipe at standard input; nil for anything else
	refill  sync.WaitGroup // ends when the script has written all of its own pipe again

	inherited inheritance
	inputFile *InputFile // at the last checkpoint
	unwatch   []func()   // each stops an appendWatch
}

// open makes the streams as they were at from, nil for the start of the program.
// writes is false for a program that ended in an earlier run.
func (t *streams) open(ctx context.Context, step *Step, own Stdio, from *Mark, writes bool) error {
	*t = streams{program: own, own: own, step: step, spools: map[int]*spool{}, inherited: inheritance{own: t.inherited.own, keep: t.inherited.keep}}
	more, same, err := t.openInherited(ctx, from)
	if err != nil {
		t.drop()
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
		t.drop()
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
func (t *streams) ownFile(i int) *os.File {
	if i < len(t.own) {
		return t.own[i]
	}
	return t.inherited.own[i]
}

func isPipe(st os.FileInfo) bool { return st.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 }

// openOutput puts the file at output i back. For an output that is given again, it
// returns the file that the spool uses.
func (t *streams) openOutput(ctx context.Context, i int, from *Mark, writes bool) (through string, err error) {
	st, err := t.ownFile(i).Stat()
	if err != nil {
		return "", err
	}
	f, ok, err := regular(t.ownFile(i), t.step.ledger.job.Outputs)
	if err != nil {
		return "", err
	}
	f.number, f.copy = i, filepath.Join(t.step.Dir, fmt.Sprintf("output.%d", i))
	t.replays = t.replays || isPipe(st) && from != nil && from.written(i) > 0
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
func (t *streams) spool(i int, path string, from *Mark) error {
	have := int64(0)
	if from != nil {
		have = from.written(i)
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
func (t *streams) openScripts(ctx context.Context, inherited []int, from *Mark, writes bool) error {
	var seen []os.FileInfo
	for _, i := range append([]int{1, 2}, inherited...) {
		st, err := t.ownFile(i).Stat()
		if err != nil {
			return err
		}
		seen = append(seen, st)
	}
	for _, o := range t.step.ledger.job.Outputs {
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
func (t *streams) openInput(ctx context.Context, from *Mark) error {
	st, err := t.own[0].Stat()
	if err != nil {
		return err
	}
	if isPipe(st) {
		t.input = t.own[0]
	}
	if from != nil && st.Mode().IsRegular() {
		if err := from.seekInput(ctx, t.own[0]); err != nil {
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

// started closes our copies of what only the program needs, once it runs.
func (t *streams) started() error {
	var err error
	for _, s := range t.spools {
		err = errors.Join(err, s.end.Close())
	}
	return err
}

// errOpenPipe says why a program that reads from a pipe is not checkpointed yet.
var errOpenPipe = errors.New("standard input is a pipe that somebody still writes to: what the program has read of it would be missing in the next run (run the whole pipeline below lam: sh -c '... | ...')")

// standing returns where the streams are; the program is frozen.
func (t *streams) standing() (m Mark, err error) {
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
func (t *streams) written(m *Mark) (err error) {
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
		m.setWritten(i, at)
	}
	m.Outputs = map[string]int64{}
	for _, f := range t.files {
		at, err := f.end()
		if err != nil {
			return err
		}
		if f.owner == ofCall {
			m.setWritten(f.number, at)
		} else {
			m.Outputs[t.step.ledger.job.outputKey(f.path)] = at
		}
	}
	return nil
}

// ended notes how the streams were left by a program that has ended.
func (t *streams) ended(m *Mark) error {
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

// keep copies the files up to their marks, so that the next run can put them back.
func (t *streams) keep(ctx context.Context, m *Mark) error {
	var err error
	script := false
	for _, f := range t.files {
		script = script || f.owner == ofScript
		if f.owner == ofCall {
			err = errors.Join(err, f.keepOwn(m.written(f.number)))
		}
	}
	if !script || err != nil {
		return err
	}
	l := t.step.ledger
	return l.update(ctx, func(c *calls) error {
		for _, f := range t.files {
			if f.owner != ofScript {
				continue
			}
			key := l.job.outputKey(f.path)
			if err := checkBudget(l.copyOf(key), c.Outputs[key].Copied, m.Outputs[key]); err != nil {
				return err
			}
			err = errors.Join(err, l.mark(c, f, t.step.Name, m.Outputs[key]))
		}
		return err
	})
}

// setEager turns the back-pressure of readers off, or on again.
func (t *streams) setEager(eager bool) {
	for _, s := range t.spools {
		s.setEager(eager)
	}
}

// drain waits until all that the program wrote before its end is passed on.
func (t *streams) drain() error {
	err := t.inherited.stopFeeds()
	for _, s := range t.spools {
		err = errors.Join(err, s.drain())
	}
	t.refill.Wait()
	t.stopWatches()
	return err
}

// drop leaves what was not passed on yet to the next run.
func (t *streams) drop() {
	_ = t.inherited.stopFeeds() //nolint:errcheck // a checkpoint has reported it
	for _, s := range t.spools {
		s.drop()
	}
	t.stopWatches()
}

func (t *streams) stopWatches() {
	for _, stop := range t.unwatch {
		stop()
	}
}
