package batch

import (
	"bufio"
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// ReaderLog is a file to which a reader of the program's pipe appends, as tee -a does, before that reader
// got any output.
type ReaderLog struct {
	Bytes int64  `json:"bytes"`
	Sum   uint32 `json:"sum"` // see endSum
}

// readerWait bounds the wait for the commands of a pipeline to open their files.
const readerWait = 500 * time.Millisecond

// rewindReaders is called before the readers of output i get all of it again from the spool's file. It
// removes the earlier copy from the files that they append to. If such a file has got anything but that
// copy, it stays as it is, which is a finding. Unless the program resumes, the spool is emptied, so the copy is set aside.
func (t *streams) rewindReaders(i int, spooled string, resumes bool) {
	by := aside.Unknown
	if resumes {
		by = aside.Job
	}
	s, printed := t.step, hasBytes(spooled)
	for _, path := range appendedByReaders(target(os.Getpid(), int(t.ownFile(i).Fd()))) {
		st, err := os.Stat(path)
		if err != nil || !st.Mode().IsRegular() || s.ledger.job.isOutput(st) {
			continue
		}
		size, key := st.Size(), fmt.Sprintf("%d:%s", i, path)
		was, known := s.Record.ReaderLogs[key]
		switch {
		case !printed || !known || size <= was.Bytes || endSum(path, was.Bytes) != was.Sum || onlyMessages(path, was.Bytes, size):
		case s.cutCopies(path, key, size, spooled, by):
			size = was.Bytes
		default:
			s.notes = append(s.notes, job.Notef(job.NoteOutput, "lines of %s may be there twice: the reader of the program's pipe appends to it, and gets all output again in every run (let it overwrite a file of its own)", path))
		}
		if s.Record.ReaderLogs == nil {
			s.Record.ReaderLogs = map[string]ReaderLog{}
		}
		s.Record.ReaderLogs[key] = ReaderLog{Bytes: size, Sum: endSum(path, size)}
	}
}

// cutCopies takes the file of a ReaderLog back if all that it has got is the spooled output of this step,
// followed by that of later steps. Theirs is set aside: the script may not call them again.
func (s *Step) cutCopies(path, key string, size int64, spooled string, by aside.Writer) bool {
	to := s.Record.ReaderLogs[key].Bytes
	spools := map[int64]string{to: spooled} // by where their copies begin
	steps, _ := os.ReadDir(s.ledger.dir)    // then their lines are those of others
	for _, e := range steps {
		var r Record
		dir := filepath.Join(s.ledger.dir, e.Name())
		if readJSON(filepath.Join(dir, recordName), &r) != nil || r.ReaderLogs[key].Bytes <= to || r.ReaderLogs[key].Bytes >= size {
			continue
		}
		theirs := filepath.Join(dir, filepath.Base(spooled))
		if runs, err := statefile.IsLocked(filepath.Join(dir, "lock")); err == nil && !runs && hasBytes(theirs) {
			spools[r.ReaderLogs[key].Bytes], by = theirs, aside.Unknown
		}
	}
	starts := append(slices.Sorted(maps.Keys(spools)), size)
	for i, end := range starts[1:] {
		if !onlyCopy(path, starts[i], end, spools[starts[i]]) {
			return false
		}
	}
	return s.truncate(path, size, to, by)
}

func hasBytes(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Size() > 0
}

// isOutput reports whether a file is an output of the script.
func (j *Job) isOutput(st os.FileInfo) bool {
	return slices.ContainsFunc(j.Outputs, func(o Output) bool {
		other, err := os.Stat(o.Path)
		return err == nil && os.SameFile(st, other)
	})
}

// appendedByReaders returns what the commands of the pipeline after a pipe have open for appending,
// except as standard error.
func appendedByReaders(pipe string) (paths []string) {
	deadline := time.Now().Add(readerWait)
	for pipes, i := []string{pipe}, 0; i < len(pipes) && strings.HasPrefix(pipe, "pipe:"); i++ {
		for _, pid := range numbered("/proc") {
			if target(pid, 0) != pipes[i] {
				continue
			}
			awaitIdle(pid, deadline)
			for _, fd := range numbered(fmt.Sprintf("/proc/%d/fd", pid)) {
				switch to := target(pid, fd); {
				case fd == 2 || slices.Contains(pipes, to) || slices.Contains(paths, to):
				case fd == 1 && strings.HasPrefix(to, "pipe:"):
					pipes = append(pipes, to)
				case openFlags(pid, fd)&os.O_APPEND != 0 && (fd == 1 || to != target(os.Getpid(), fd)): // not merely inherited
					paths = append(paths, to)
				}
			}
		}
	}
	return paths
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
	sum := crc32.NewIEEE()
	if f, err := os.Open(path); err == nil {
		n := min(end, 4096)
		_, _ = io.Copy(sum, io.NewSectionReader(f, end-n, n)) //nolint:errcheck // the sum differs then
		_ = f.Close()                                         // only read
	}
	return sum.Sum32()
}

// onlyCopy reports whether a part of a file has nothing but the beginning of another, and messages of lam.
// Those may interrupt a line.
func onlyCopy(path string, from, to int64, original string) bool {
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
		if !bytes.Equal(line, next) {
			line, _, _ = bytes.Cut(line, []byte("lam: "))
		}
		if !bytes.HasPrefix(next, line) {
			return false
		}
		_, _ = want.Discard(len(line)) // it is buffered
	}
	return true
}
