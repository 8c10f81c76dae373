package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"

	"github.com/lampause/lampause/batch/internal/ledger"
)

// errOpenPipe says why a program that reads from a pipe is not checkpointed yet.
var errOpenPipe = errors.New("standard input is a pipe that somebody still writes to: what the program has read of it would be missing in the next run (run the whole pipeline below lam: sh -c '... | ...')")

// Mark returns where the streams are; the program is frozen.
func (t *Streams) Mark() (m ledger.Mark, err error) {
	for _, f := range t.spooled {
		if now, _, _ := regular(f.File, nil); now.path != f.path && t.Config.Sole {
			return m, fmt.Errorf("%s was renamed or removed, and cannot be continued beside a pipe (redirect below lam: sh -c '... >FILE')", f.path)
		}
	}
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
	m.Pipes, m.Logs = t.unused.Pipes, maps.Clone(t.unused.Logs)
	for _, l := range t.logs {
		if m.Logs[l.number], err = l.mark(); err != nil {
			return err
		}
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
	for _, l := range t.logs {
		l.record.relink()
		if t.Config.Sole { // a repeated script appends to the same file again
			err = errors.Join(err, l.keep(m))
		}
	}
	for _, a := range t.records {
		a.relink()
	}
	if t.again {
		err = errors.Join(err, t.step.recopyStarts(ctx))
	}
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

// sizes returns the lengths of the outputs, by number.
func (t *Streams) sizes() map[int]int64 {
	all := map[int]int64{}
	for _, l := range t.logs {
		all[l.number] = sizeOf(l.reader)
	}
	for _, f := range t.files {
		all[f.number] = sizeOf(f.File)
	}
	for i, s := range t.spools {
		all[i] = sizeOf(s.file)
	}
	return all
}

// Grown reports whether an output has got more since Started than so many bytes of messages on standard error.
func (t *Streams) Grown(messages int64) bool {
	for i, size := range t.sizes() {
		if t.spools[i] == nil && sameEnd(t.ownFile(i), t.own[2]) {
			size -= messages
		}
		if i > 0 && size > t.startSizes[i] {
			return true
		}
	}
	return false
}
