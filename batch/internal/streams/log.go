package streams

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// log is a regular file that gets a program's output, and that no other call of lam restores. Its history is
// copied into the step by the number of the descriptor, so it continues in whatever file or pipe the next run has.
type log struct {
	file
	reader *os.File       // follows the file through renames
	state  ledger.LogMark // as of the copy
	copied int64          // length of the copy

	shared   bool     // it is appended to, never emptied for a run, and may have other writers
	private  bool     // its name is this job's alone
	intact   bool     // it was found as at the mark, but for its end
	refilled bool     // from the copy
	own      *os.File // what the program is given
	record   *Appends // nil unless it is shared or relayed
}

// isLog reports whether f is a log. Otherwise the calls of a repeated script share it, the reader of a pipe
// may write to it, or a release up to c984175b has begun it that way.
func (t *Streams) isLog(f file, again bool) bool {
	_, begun := t.step.Record.Start[t.step.Ledger.Job.OutputKey(f.path)]
	return f.owner == others || t.Config.Sole && !begun && f.number < len(t.own) && (!again || !anyWriter(f.File, func(pid int) bool { return pid == os.Getpid() }))
}

var digits = regexp.MustCompile(`\d+`)

// newLog decides whose file a log is.
func newLog(f file, j *system.Job, was ledger.LogMark) *log {
	l := &log{file: f, own: f.File, shared: f.appends && (f.owner == others || j.ID == "" || j.Appends)}
	l.private = f.owner == ofScript && (j.Names(f.path) || f.path == was.Alias)
	l.state = ledger.LogMark{Given: f.path, Alias: was.Alias, From: was.From}
	if was.Given == "" && l.private && j.Number != "" {
		l.state.Alias = f.path
	}
	return l
}

// openLog gives a file the output that it lacks. It removes nothing from one that may be shared.
func (t *Streams) openLog(f file, from *ledger.Mark) (err error) {
	was, known := t.logMark(f, from)
	l := newLog(f, &t.step.Ledger.Job, was)
	if from != nil {
		l.copied = from.Written(f.number)
	}
	if l.shared && !l.private && f.owner == ofScript && t.step.Ledger.Job.Heir != "" && digits.ReplaceAllString(f.path, "") == digits.ReplaceAllString(was.Given, "") {
		was.Given = f.path // a task of an array that is resumed under a new id stays in the log of that array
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
	l.intact = known && l.path == was.Path && sizeOf(l.reader) >= was.Size && l.sum(was.Size) == was.Sum
	l.shared = l.shared || t.mayShare(f) && (l.intact || from == nil) // else the batch system has emptied it
	if l.state.Size, err = t.restoreLog(l, was, from != nil); err != nil {
		return fmt.Errorf("put %s back to where it was: %w", l.path, err)
	}
	l.state.Sum = l.sum(l.state.Size)
	if l.shared {
		t.giveOwnOffset(l)
	}
	return nil
}

// giveOwnOffset opens a log again for the program, so that its offset shows where its writes end.
func (t *Streams) giveOwnOffset(l *log) {
	flags := host.OpenFlags(os.Getpid(), int(l.Fd())) & (unix.O_ACCMODE | unix.O_APPEND | unix.O_SYNC)
	if own, err := os.OpenFile(procfs.OwnFD(int(l.Fd())), flags, 0); err == nil {
		l.own = own
		t.give(l.number, own)
	}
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

// restoreLog makes the file the history of the log, where that is needed. It returns the offset from which the copy
// continues.
func (t *Streams) restoreLog(l *log, was ledger.LogMark, resumes bool) (int64, error) {
	j, size := &t.step.Ledger.Job, sizeOf(l.reader)
	end, _ := l.end() // it is a regular file
	// Elsewhere the lines before lam protect are repeated into a file that was not emptied.
	onlyOthersWrote := (j.Number != "" || j.ID == "") && end == size && was.Behind == 0
	switch {
	case !resumes && !l.shared:
		if !l.intact || onlyMessages(l.path, was.Size, size) {
			return 0, nil
		}
		cut, err := t.step.truncate(l.path, size, was.Size, aside.Unknown) // it was not emptied
		if cut {
			_, _ = l.Seek(0, io.SeekEnd) // it is a regular file
		}
		return 0, err
	case l.intact && (l.shared || t.Config.Exact && onlyOthersWrote):
		return was.Size, nil
	case l.shared && l.path == was.Path && !t.Config.Exact && t.named(l).ByName(): // the job may have emptied it
		if resumes && l.copied-was.From == was.Size {
			break
		}
		if t.Config.Overruled {
			return size, nil
		}
		return 0, ledger.Refusal{Err: errors.New("it was emptied or replaced after the checkpoint, and lam has no copy of all its lines\n" +
			"Not restarted, as the rollback would remove copies that the job has made. Save those, and repeat the command with --keep-changed")}
	case resumes && l.private && l.path != was.Path: // of the job that resumes it
	case l.shared && (!resumes || size > 0 || l.owner != ofScript):
		return size, nil
	}
	l.start = was.From
	notEmptied := l.shared && l.path == was.Path || l.path != l.state.Given
	foreign := notEmptied && !l.intact && !onlyMessages(l.path, 0, size)
	if err := t.step.restore(l.file, l.copy, l.copied-was.From, foreign); err != nil {
		return 0, err
	}
	l.refilled = true
	_, err := l.Seek(-was.Behind, io.SeekEnd)
	return l.copied - was.From, err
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
	m.Replacement = nil
	if st, err := os.Stat(m.Given); m.Path != m.Given && err == nil && st.Mode().IsRegular() {
		m.Replacement = &ledger.ReaderLog{Bytes: st.Size(), Sum: endSum(m.Given, st.Size())}
	}
	return m, err
}

// keep brings the copy up to a mark, and completes that.
func (l *log) keep(mark *ledger.Mark) error {
	m, from := mark.Logs[l.number], l.state.Size
	if sizeAt(l.copy) < l.copied && l.recopy() != nil {
		if m.From = l.copied; !l.shared {
			from = 0
		}
	}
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
	if err = errors.Join(err, l.keepReplacement(m)); err != nil {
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
