package streams

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// log is a regular file that gets a program's output, and that no other call of lam restores. Its history is
// copied into the step by the number of the descriptor, so it continues in whatever file or pipe the next run has.
type log struct {
	file
	reader *os.File       // follows the file through renames
	state  ledger.LogMark // as of the copy
	copied int64          // length of the copy

	shared  bool     // it is appended to, never emptied for a run, and may have other writers
	private bool     // its name is this job's alone
	intact  bool     // it was found as at the mark, but for its end
	own     *os.File // what the program is given
	record  *Appends // nil unless it is shared or relayed
}

// isLog reports whether f is a log. Otherwise the calls of a repeated script share it, or a release up to
// c984175b has begun it that way.
func (t *Streams) isLog(f file) bool {
	_, begun := t.step.Record.Start[t.step.Ledger.Job.OutputKey(f.path)]
	return f.owner == others || t.Config.Sole && !t.again && !begun && f.number < len(t.own)
}

// openLog gives a file the output that it lacks. It removes nothing from one that may be shared.
func (t *Streams) openLog(f file, from *ledger.Mark) (err error) {
	j := &t.step.Ledger.Job
	l := &log{file: f, own: f.File, shared: f.appends && (f.owner == others || j.ID == "" || j.Appends), private: f.owner == ofScript && j.Names(f.path)}
	was, known := t.logMark(f, from)
	l.state = ledger.LogMark{Given: f.path, Alias: was.Alias, From: was.From}
	if from != nil {
		l.copied = from.Written(f.number)
	} else if l.private && j.Number != "" && !known {
		l.state.Alias = f.path
	}
	if was.Path != was.Given && (f.path == was.Given || f.owner == ofScript) {
		if err := t.followRename(l, was); err != nil {
			return fmt.Errorf("continue the output in %s: %w", was.Path, err)
		}
	}
	if l.reader, err = os.Open(procfs.OwnFD(int(f.Fd()))); err != nil {
		l.reader = f.File // it is another user's; a checkpoint reports that if it needs a copy
	}
	t.logs = append(t.logs, l)
	size := sizeOf(l.reader)
	l.intact = known && l.path == was.Path && size >= was.Size && l.sum(was.Size) == was.Sum
	refills := from != nil && (!l.shared || size == 0 && f.owner == ofScript)
	if from == nil && l.intact && !l.shared && !onlyMessages(l.path, was.Size, size) { // the batch system has not emptied it
		t.step.truncate(l.path, size, was.Size, aside.Unknown)
		_, _ = l.Seek(0, io.SeekEnd) // it is a regular file
	}
	if untouched := l.intact && t.Config.Exact && j.Number != ""; refills && !untouched {
		if err := t.refillLog(l, was); err != nil {
			return fmt.Errorf("put %s back to where it was: %w", l.path, err)
		}
	}
	switch {
	case l.intact:
		l.state.Size = was.Size
	case refills:
		l.state.Size = l.copied - was.From
	case l.shared:
		l.state.Size = size
	}
	if from == nil && !l.shared {
		l.state.Size = 0
	}
	l.state.Sum = l.sum(l.state.Size)
	if l.shared { // with an offset of its own, which shows where its writes end
		flags := host.OpenFlags(os.Getpid(), int(f.Fd())) & (unix.O_ACCMODE | unix.O_APPEND | unix.O_SYNC)
		if own, err := os.OpenFile(procfs.OwnFD(int(f.Fd())), flags, 0); err == nil {
			l.own = own
			t.give(f.number, own)
		}
	}
	return nil
}

// logMark returns where a log stood at from, or when the program first started if that is nil.
func (t *Streams) logMark(f file, from *ledger.Mark) (ledger.LogMark, bool) {
	if from == nil {
		from = &ledger.Mark{Logs: t.step.Record.StartLogs, Outputs: t.step.Record.Start}
	}
	if size, old := from.Outputs[f.path]; old && from.Logs[f.number].Given == "" { // of a release up to c984175b
		return ledger.LogMark{Given: f.path, Path: f.path, Size: size, Sum: endSum(f.path, size)}, true
	}
	was, known := from.Logs[f.number]
	return was, known
}

// refillLog makes the file the history of the log.
func (t *Streams) refillLog(l *log, was ledger.LogMark) error {
	l.start = was.From
	if err := t.step.restore(l.file, l.copy, l.copied-was.From, false); err != nil {
		return err
	}
	l.intact = l.intact && was.Size == l.copied-was.From
	_, err := l.Seek(-was.Behind, io.SeekEnd)
	return err
}

func sizeOf(f *os.File) int64 {
	st, err := f.Stat()
	if err != nil {
		return 0
	}
	return st.Size()
}

// sum is endSum.
func (l *log) sum(end int64) uint32 { return endSumOf(l.reader, end) }

// mark returns where the log stands.
func (l *log) mark() (ledger.LogMark, error) {
	m := l.state
	at, err := l.end()
	m.Size = sizeOf(l.reader)
	m.Sum, m.Path = l.sum(m.Size), ""
	if !l.appends {
		m.Behind = m.Size - at
	}
	if now, named, _ := regular(l.File, nil); named && !strings.HasPrefix(filepath.Base(now.path), ".nfs") { // else it was removed
		m.Path = now.path
	}
	return m, err
}

// keep brings the copy up to a mark, and completes that.
func (l *log) keep(mark *ledger.Mark) error {
	m, from := mark.Logs[l.number], l.state.Size
	if m.Size < from || l.sum(from) != l.state.Sum { // it was emptied or rewritten
		m.From, from = l.copied, 0
	}
	end := l.copied + m.Size - from
	err := checkBudget(l.copy, l.copied, end)
	if err == nil {
		err = writeAt(l.copy, l.copied, io.NewSectionReader(l.reader, from, m.Size-from))
	}
	if err == nil && l.sum(m.Size) != m.Sum {
		err = errors.New("it was rewritten meanwhile")
	}
	if err != nil && l.shared { // the file itself keeps its lines
		m.From, end, err = l.copied, l.copied, nil
	}
	if err = errors.Join(err, l.keepReplacement(&m)); err != nil {
		return fmt.Errorf("keep a copy of %s: %w", l.path, err)
	}
	l.state, l.copied, mark.Logs[l.number] = m, end, m
	l.state.Incomplete = false
	mark.SetWritten(l.number, end)
	return nil
}

// writeAt makes a file end with src at an offset, durably.
func writeAt(path string, at int64, src *io.SectionReader) error {
	dst, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.CopyN(io.NewOffsetWriter(dst, at), src, src.Size()); err == nil {
		at += src.Size()
	}
	return errors.Join(err, dst.Truncate(at), dst.Sync(), dst.Close()) // a part is of no use, and may have filled the disk
}
