package streams

import (
	"bufio"
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/lease"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// readerWait bounds the wait for the commands of a pipeline to open their files.
const readerWait = 500 * time.Millisecond

// pipelines are the commands that read the outputs of a program.
type pipelines struct{ streams *Streams }

// rewindReaders is called before the readers of the outputs get all of them again from the spools' files, which are
// given by number. It removes the earlier copy from the files that they append to. If such a file has got anything but
// that copy, it stays as it is, which is a finding. Unless the program resumes, the spool is emptied, so the copy is
// set aside.
//
// Expected errors: *aside.RoomError.
func (p pipelines) rewindReaders(through map[int]string, resumes bool) error {
	t := p.streams
	s, logs := t.step, p.readerLogs(through)
	for _, l := range logs { // first, as two readers may append to one file
		if err := p.cutReaderLog(l, resumes); err != nil {
			return err
		}
	}
	if s.Record.ReaderLogs == nil && len(logs) > 0 {
		s.Record.ReaderLogs = map[string]ledger.ReaderLog{}
	}
	for _, l := range logs {
		was, known := s.Record.ReaderLogs[l.key]
		size, r := sizeAt(l.path), t.replays[l.number]
		if known = known && size >= was.Bytes && endSum(l.path, was.Bytes) == was.Sum; !known {
			r.sizes[l.path] = size
		} else if size > was.Bytes && (len(r.lines) > 0 || !t.Config.Exact) && // a crash may have emptied the spool
			(!p.messagesReach(l.path) || !onlyOwnMessages(l.path, was.Bytes, size) || hasLines(l.path, was.Bytes, size, r.lines, true)) {
			s.Notes = append(s.Notes, appendedAgain(l.path))
		}
		r.appended[l.path] = known
		s.Record.ReaderLogs[l.key] = ledger.ReaderLog{Bytes: size, Sum: endSum(l.path, size)}
	}
	return nil
}

func appendedAgain(path string) job.Note {
	return job.Notef(job.NoteOutput, "lines of %s may be there twice: the reader of the program's pipe appends to it, and gets all output again in every run (let it overwrite a file of its own)", path)
}

// readerLog is a file to which a copy of a spool is appended.
type readerLog struct {
	number  int // of the output
	path    string
	key     string // in Record.ReaderLogs
	spooled string // the spool's file
}

// readerLogs returns those of all outputs, and begins their replays. Outputs of the script that begin restores are left out.
func (p pipelines) readerLogs(through map[int]string) (logs []readerLog) {
	t := p.streams
	j := &t.step.Ledger.Job
	for _, i := range slices.Sorted(maps.Keys(through)) {
		found := readersOf(t.ownFile(i))
		t.replays[i] = newReplay(through[i], found.dirs)
		if at := slices.IndexFunc(t.spooled, func(f file) bool { return f.number == i && t.mayShare(f) }); at >= 0 {
			found.appended = append(found.appended, t.spooled[at].path)
		}
		for _, path := range found.appended {
			st, err := os.Stat(path)
			if err != nil || !st.Mode().IsRegular() || j.IsOutput(st) && !j.MayShare(path) {
				t.replays[i].appended[path] = true
				continue
			}
			logs = append(logs, readerLog{i, path, fmt.Sprintf("%d:%s", i, path), through[i]})
		}
	}
	return logs
}

// cutReaderLog removes the earlier copy of the output from a file that has got nothing else.
func (p pipelines) cutReaderLog(l readerLog, resumes bool) error {
	t := p.streams
	by := aside.Unknown
	if resumes {
		by = aside.Job
	}
	was, known := t.step.Record.ReaderLogs[l.key]
	size := sizeAt(l.path)
	// An unknown file that is just such a copy was overwritten by the last run.
	if !known && !resumes || !host.HasBytes(l.spooled) || size <= was.Bytes || endSum(l.path, was.Bytes) != was.Sum {
		return nil
	}
	return p.cutCopies(l.path, l.key, size, l.spooled, by)
}

// messagesReach reports whether lam's standard error ends up in a file.
func (p pipelines) messagesReach(path string) bool {
	t := p.streams
	return host.Target(os.Getpid(), int(t.own[2].Fd())) == path || slices.Contains(readersOf(t.own[2]).appended, path)
}

// cutCopies takes the file of a ReaderLog back if all that it has got is the spooled output of this step,
// followed by that of later steps. Theirs is set aside: the script may not call them again.
func (p pipelines) cutCopies(path, key string, size int64, spooled string, by aside.Writer) error {
	t := p.streams
	s := t.step
	var own, notices *regexp.Regexp // the messages that the file may have got
	if p.messagesReach(path) {
		own, notices = ownMessage, anyMessage
	}
	to := s.Record.ReaderLogs[key].Bytes
	spools := map[int64]string{to: spooled} // by where their copies begin
	steps, _ := os.ReadDir(s.Ledger.Dir)    // then their lines are those of others
	for _, e := range steps {
		var r ledger.Record
		dir := filepath.Join(s.Ledger.Dir, e.Name())
		if ledger.ReadJSON(filepath.Join(dir, ledger.RecordName), &r) != nil || r.ReaderLogs[key].Bytes <= to || r.ReaderLogs[key].Bytes >= size {
			continue
		}
		theirs := filepath.Join(dir, filepath.Base(spooled))
		if runs, err := lease.IsHeld(filepath.Join(dir, "lock")); err == nil && !runs && host.HasBytes(theirs) {
			spools[r.ReaderLogs[key].Bytes], by = theirs, aside.Unknown
		}
	}
	starts := append(slices.Sorted(maps.Keys(spools)), size)
	for i, end := range starts[1:] {
		if onlyCopy(path, starts[i], end, spools[starts[i]], own) {
			continue
		}
		if !onlyCopy(path, starts[i], end, spools[starts[i]], notices) {
			return nil
		}
		by = aside.Unknown // Slurm's notices may be another job's
	}
	_, err := s.truncate(path, size, to, by)
	return err
}

// readers is what the commands of a pipeline have open.
type readers struct {
	appended    []string // except as standard error
	overwritten []string
	dirs        []string // in which they work
}

// readersOf inspects the commands of the pipeline after f, once they are idle.
func readersOf(f *os.File) (r readers) {
	if st, err := f.Stat(); err != nil || st.Mode()&os.ModeNamedPipe == 0 {
		return r
	}
	self, deadline := os.Getpid(), time.Now().Add(readerWait)
	for pipes, i := []string{host.Target(self, int(f.Fd()))}, 0; i < len(pipes); i++ {
		for _, pid := range host.Numbered("/proc") {
			if !readsPipe(pid, pipes[i]) {
				continue
			}
			awaitIdle(pid, deadline)
			if dir, err := os.Readlink(procfs.Path(pid, "cwd")); err == nil && !slices.Contains(r.dirs, dir) {
				r.dirs = append(r.dirs, dir)
			}
			for _, fd := range host.Numbered(procfs.Path(pid, "fd")) {
				switch to, flags := host.Target(pid, fd), host.OpenFlags(pid, fd); {
				case flags&unix.O_ACCMODE == unix.O_RDONLY || slices.Contains(pipes, to) || slices.Contains(r.appended, to):
				case fd == 2 || fd != 1 && to == host.Target(self, fd): // merely inherited
				case strings.HasPrefix(to, "pipe:"):
					pipes = append(pipes, to)
				case flags&os.O_APPEND != 0:
					r.appended = append(r.appended, to)
				default:
					r.overwritten = append(r.overwritten, to)
				}
			}
		}
	}
	return r
}

// readsPipe reports whether a process has a pipe as its standard input, or has opened a FIFO for reading.
func readsPipe(pid int, pipe string) bool {
	if strings.HasPrefix(pipe, "pipe:") {
		return host.Target(pid, 0) == pipe
	}
	return slices.ContainsFunc(host.Numbered(procfs.Path(pid, "fd")), func(fd int) bool {
		return host.Target(pid, fd) == pipe && host.OpenFlags(pid, fd)&unix.O_ACCMODE == unix.O_RDONLY
	})
}

// awaitIdle waits until a process neither runs nor waits for a disk.
func awaitIdle(pid int, deadline time.Time) {
	for ; time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if st, err := procfs.ReadStat(pid); err != nil || st.State != 'R' && st.State != 'D' {
			return
		}
	}
}

// endSum returns a checksum of the page before an offset. It tells a file that was written anew.
func endSum(path string, end int64) uint32 {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	return endSumOf(f, end)
}

func endSumOf(f *os.File, end int64) uint32 {
	page := make([]byte, max(0, min(end, 4096)))
	n, _ := f.ReadAt(page, end-int64(len(page))) // the sum differs then
	return crc32.ChecksumIEEE(page[:n])
}

// onlyCopy reports whether a part of a file has nothing but the beginning of another. It may also have the messages
// whose beginning message matches, unless that is nil. They may interrupt a line.
func onlyCopy(path string, from, to int64, original string, message *regexp.Regexp) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() // read only
	o, err := os.Open(original)
	if err != nil {
		return false
	}
	defer o.Close() // read only
	const size = 64 << 10
	got, want := bufio.NewReaderSize(io.NewSectionReader(f, from, to-from), size), bufio.NewReaderSize(o, size)
	for from < to {
		line, _ := got.ReadSlice('\n') // after an error it is empty
		next, _ := want.Peek(len(line))
		if from += int64(len(line)); len(line) == 0 {
			return false
		}
		if !bytes.Equal(line, next) && message != nil {
			if at := message.FindIndex(line); at != nil {
				line = line[:at[0]]
			}
		}
		if !bytes.HasPrefix(next, line) {
			return false
		}
		_, _ = want.Discard(len(line)) // it is buffered
	}
	return true
}
