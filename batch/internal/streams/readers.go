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
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// readerWait bounds the wait for the commands of a pipeline to open their files.
const readerWait = 500 * time.Millisecond

// rewindReaders is called before the readers of output i get all of it again from the spool's file. It
// removes the earlier copy from the files that they append to. If such a file has got anything but that
// copy, it stays as it is, which is a finding. Unless the program resumes, the spool is emptied, so the copy is set aside.
//
// Expected errors: *aside.RoomError.
func (t *Streams) rewindReaders(i int, spooled string, resumes bool) error {
	by := aside.Unknown
	if resumes {
		by = aside.Job
	}
	s, printed := t.step, host.HasBytes(spooled)
	for _, path := range appendedByReaders(host.Target(os.Getpid(), int(t.ownFile(i).Fd()))) {
		st, err := os.Stat(path)
		if err != nil || !st.Mode().IsRegular() || s.Ledger.Job.IsOutput(st) {
			continue
		}
		size, key := st.Size(), fmt.Sprintf("%d:%s", i, path)
		was, known := s.Record.ReaderLogs[key]
		known = known || resumes && onlyCopy(path, 0, size, spooled) // the last run has overwritten it
		switch {
		case !printed || !known || size <= was.Bytes || endSum(path, was.Bytes) != was.Sum || onlyMessages(path, was.Bytes, size):
		default:
			if cut, err := s.cutCopies(path, key, size, spooled, by); err != nil {
				return err
			} else if cut {
				size = was.Bytes
				break
			}
			s.Notes = append(s.Notes, job.Notef(job.NoteOutput, "lines of %s may be there twice: the reader of the program's pipe appends to it, and gets all output again in every run (let it overwrite a file of its own)", path))
		}
		if s.Record.ReaderLogs == nil {
			s.Record.ReaderLogs = map[string]ledger.ReaderLog{}
		}
		s.Record.ReaderLogs[key] = ledger.ReaderLog{Bytes: size, Sum: endSum(path, size)}
	}
	return nil
}

// cutCopies takes the file of a ReaderLog back if all that it has got is the spooled output of this step,
// followed by that of later steps. Theirs is set aside: the script may not call them again.
func (s stepOutputs) cutCopies(path, key string, size int64, spooled string, by aside.Writer) (bool, error) {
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
		if runs, err := statefile.IsLocked(filepath.Join(dir, "lock")); err == nil && !runs && host.HasBytes(theirs) {
			spools[r.ReaderLogs[key].Bytes], by = theirs, aside.Unknown
		}
	}
	starts := append(slices.Sorted(maps.Keys(spools)), size)
	for i, end := range starts[1:] {
		if !onlyCopy(path, starts[i], end, spools[starts[i]]) {
			return false, nil
		}
	}
	return s.truncate(path, size, to, by)
}

// appendedByReaders returns what the commands of the pipeline after a pipe have open for appending,
// except as standard error.
func appendedByReaders(pipe string) (paths []string) {
	deadline := time.Now().Add(readerWait)
	for pipes, i := []string{pipe}, 0; i < len(pipes) && strings.HasPrefix(pipe, "pipe:"); i++ {
		for _, pid := range host.Numbered("/proc") {
			if host.Target(pid, 0) != pipes[i] {
				continue
			}
			awaitIdle(pid, deadline)
			for _, fd := range host.Numbered(fmt.Sprintf("/proc/%d/fd", pid)) {
				switch to := host.Target(pid, fd); {
				case fd == 2 || slices.Contains(pipes, to) || slices.Contains(paths, to):
				case fd == 1 && strings.HasPrefix(to, "pipe:"):
					pipes = append(pipes, to)
				case host.OpenFlags(pid, fd)&os.O_APPEND != 0 && (fd == 1 || to != host.Target(os.Getpid(), fd)): // not merely inherited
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
