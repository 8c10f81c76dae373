package streams

import (
	"bufio"
	"bytes"
	"hash/maphash"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// mostRepeated bounds the bytes that a script is found to have printed again.
const mostRepeated = 1 << 20

// mayShare reports whether f is an output of the script to which other jobs may append.
func (t *Streams) mayShare(f file) bool { return f.appends && t.step.Ledger.Job.MayShare(f.path) }

// scriptOutput is an output of the script, which other jobs may share.
type scriptOutput struct {
	streams *Streams
	file    file
}

// needsSpool reports whether the readers of the program's pipes append to the file, or it had a spool at from.
func (s scriptOutput) needsSpool(from *ledger.Mark) bool {
	t, f := s.streams, s.file
	if from != nil && from.Written(f.number) > 0 && from.Logs[f.number].Given == "" {
		return true
	}
	pipes := slices.AppendSeq(slices.Clone(t.own[1:]), maps.Values(t.inherited.own))
	return slices.ContainsFunc(pipes, func(pipe *os.File) bool { return slices.Contains(readersOf(pipe).appended, f.path) })
}

// restore takes an output of the script back to o. Of one that may be shared, it removes only what is
// known to be the job's; if some of that has to stay, this is a finding, which with again is left to
// rewindReaders. The copy has the file up to the newest mark of any call.
func (s scriptOutput) restore(o ledger.Output, newest int64, again bool) error {
	t, f := s.streams, s.file
	copied, size := t.step.Ledger.CopyOf(t.step.Ledger.Job.OutputKey(f.path)), sizeOf(f.File)
	// Earlier releases took the file for the job's own, and recorded no writers.
	released := !again && f.number != 0 && !t.Config.Exact && o.By == t.step.Name && !host.HasBytes(appendsPath(t.step.Dir, f.number))
	if !t.mayShare(f) || released {
		return t.step.restore(f, copied, o.Copied, false)
	}
	if size < o.Copied || endSum(f.path, o.Copied) != endSum(copied, o.Copied) { // it was emptied, or cut by an earlier call
		from := lineStart(f.path, commonPrefix(f.path, copied))
		foreign := !onlyKnown(f.path, from, size, firstLines(copied, newest)) && !s.onlyOfCalls(copied, from, newest, size)
		if foreign {
			t.note(job.NoteOutput, "%s was emptied or replaced, and may have got lines of others since: they are set aside", f.path)
		}
		return t.step.restore(f, copied, o.Copied, foreign)
	}
	end, twice := s.repeatedByScript(copied, o.Copied, size)
	if again && s.onlyOfCalls(copied, o.Copied, newest, end) {
		end = o.Copied
	} else if !again && f.number != 0 {
		wrote, alone := s.writtenSince(o, end)
		if wrote && alone {
			end = o.Copied
		}
		twice = twice || wrote && !alone
	}
	if end < size {
		cut := false
		var err error
		if !s.otherJobsWriteTo() { // else their next line could be lost
			cut, err = t.step.truncate(f.path, size, end, aside.Job)
		}
		if twice = twice || !cut; err != nil {
			return err
		}
	}
	if twice {
		t.noteRepeated(f.path)
	}
	return nil
}

// onlyOfCalls reports whether a file has, between from and end, only messages and lines that the calls bring back: those
// of the copy up to the newest mark, and those of the spools that began there. None may be there more often.
func (s scriptOutput) onlyOfCalls(copied string, from, newest, end int64) bool {
	t, path := s.streams, s.file.path
	left := map[uint64]int{}
	seed := maphash.MakeSeed()
	count := func(line string) bool {
		left[maphash.String(seed, line)]++
		return true
	}
	scanLines(copied, from, newest, count)
	steps, _ := os.ReadDir(t.step.Ledger.Dir) // then their lines are those of others
	for _, e := range steps {
		var r ledger.Record
		dir := filepath.Join(t.step.Ledger.Dir, e.Name())
		if ledger.ReadJSON(filepath.Join(dir, ledger.RecordName), &r) != nil || r.Start[path] < newest {
			continue
		}
		for _, name := range []string{"output.1", "output.2"} {
			spooled := filepath.Join(dir, name)
			scanLines(spooled, 0, sizeAt(spooled), count)
		}
	}
	return scanLines(path, from, end, func(line string) bool {
		sum := maphash.String(seed, line)
		left[sum]--
		return left[sum] >= 0 || strings.HasPrefix(line, messagePrefix)
	})
}

// commonPrefix returns how many bytes two files have in common at their beginning.
func commonPrefix(a, b string) (n int64) {
	x, err1 := os.Open(a)
	y, err2 := os.Open(b)
	defer x.Close() // read only
	defer y.Close() // read only
	for p, q := bufio.NewReader(x), bufio.NewReader(y); err1 == nil && err2 == nil; n++ {
		var c, d byte
		c, err1 = p.ReadByte()
		if d, err2 = q.ReadByte(); err1 != nil || err2 != nil || c != d {
			break
		}
	}
	return n
}

// otherJobsWriteTo reports whether the file is open for writing in a process that is neither in the script's session nor its ancestor.
func (s scriptOutput) otherJobsWriteTo() bool {
	t, f := s.streams, s.file
	session, _ := unix.Getsid(t.Config.Caller) // after an error, every writer counts
	ancestors := append(host.Lineage(os.Getpid()), host.Lineage(t.Config.Caller)...)
	return anyWriter(f.File, func(pid int) bool {
		sid, err := unix.Getsid(pid)
		return slices.Contains(ancestors, pid) || err == nil && sid == session
	})
}

// repeatedByScript returns where the lines begin that a file ends with, and that the script has printed again in this
// run: the copy has the same ones before the program's start. unknown says that the script has printed other lines.
func (s scriptOutput) repeatedByScript(copied string, mark, size int64) (at int64, unknown bool) {
	t, f := s.streams, s.file
	wrote := max(offsetOf(f.File), scriptOffset(f.path, t.Config.Caller))
	if t.Config.Sole || wrote <= mark || wrote > size {
		return size, false
	}
	start, began := t.step.Record.Start[f.path]
	if !began {
		start = mark
	}
	now, then := linesBefore(f.path, mark, wrote), linesBefore(copied, 0, start)
	isMessage := func(line []byte) bool { return bytes.HasPrefix(line, []byte(messagePrefix)) }
	then = slices.DeleteFunc(then, isMessage)
	at = wrote
	for offset := wrote; len(now) > 0; now = now[1:] {
		if offset -= int64(len(now[0])); isMessage(now[0]) {
			continue
		}
		if len(then) == 0 || !bytes.Equal(now[0], then[0]) {
			break
		}
		at, then = offset, then[1:]
	}
	if at == wrote || wrote < size {
		return size, at < wrote || !onlyOwnMessages(f.path, max(mark, lineStart(f.path, wrote-1)), wrote)
	}
	return at, false
}

// linesBefore returns the lines at the end of a part of a file, the last one first.
func linesBefore(path string, from, to int64) [][]byte {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close() // read only
	from = max(from, to-mostRepeated)
	text, _ := io.ReadAll(io.NewSectionReader(f, from, to-from)) // then they differ
	lines := slices.Collect(bytes.Lines(text))
	slices.Reverse(lines)
	return lines
}

// scriptOffset returns where the last write to a file by the callers of lam ended, or 0 if they have not written.
func scriptOffset(path string, caller int) (at int64) {
	for _, pid := range append(host.Lineage(os.Getpid()), host.Lineage(caller)...) {
		for fd := 1; fd <= 2; fd++ {
			if info, err := procfs.ReadFDInfo(pid, fd); err == nil && host.Target(pid, fd) == path {
				at = max(at, info.Pos)
			}
		}
	}
	return at
}

// writtenSince reports whether the program that set the mark o may have written to a file between that mark and end,
// and whether that part is known to have nothing else, but for messages.
func (s scriptOutput) writtenSince(o ledger.Output, end int64) (wrote, alone bool) {
	t, f := s.streams, s.file
	reader, err := os.Open(f.path)
	if err != nil {
		return true, false
	}
	defer reader.Close() // read only
	a := openAppends(appendsPath(filepath.Join(t.step.Ledger.Dir, o.By), f.number), reader)
	defer a.file.Close() // not written
	spans := []span{{At: o.Copied, End: end}}
	if a.current() {
		spans = a.between(o.Copied, end, t.unrecordedWriter(&log{file: f, record: a}))
	}
	alone = true
	for _, part := range spans {
		if part.By == byProgram {
			wrote = true
		} else if !onlyOwnMessages(f.path, part.At, part.End) {
			wrote, alone = wrote || part.By == byUnknown && !t.Config.Exact, false
		}
	}
	return wrote, alone
}

// recordWriters starts the record that writtenSince reads.
func (s scriptOutput) recordWriters() {
	t, f := s.streams, s.file
	reader, err := os.Open(f.path)
	if err != nil {
		return // all writers are unknown
	}
	l := &log{file: f, own: f.File, reader: reader, record: openAppends(appendsPath(t.step.Dir, f.number), reader)}
	settled := l.record.last().End
	if !l.record.current() {
		settled = 0
	}
	t.records = append(t.records, l.record)
	t.giveOwnOffset(l)
	t.watchWriters(l, settled)
}
