package streams

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
)

// spool sits between a program and a pipe of the batch script. The reader of that
// pipe is a new process in every run, so it is given all of the output again, from a file.
//
//	program -> pipe -> pull -> file -> send -> the script's pipe
//
// What the file has no room for is passed on from memory, so a full disk holds up checkpoints, and never the program.
type spool struct {
	in   int      // our end of the program's pipe, non-blocking; pull closes it
	end  *os.File // the program's end
	file *os.File
	to   *os.File
	wake *os.File // closing it ends pull
	woke *os.File

	patience time.Duration                           // how long a program may go on without a reader
	budget   func(path string, from, to int64) error // checkBudget; guarded by mu

	mu     sync.Mutex // guards the fields below
	change *sync.Cond // of any of them
	have   int64      // bytes of output
	rest   []byte     // the last of them, which are not in file
	sent   int64
	marked int64 // bytes in file that a checkpoint needs
	unkept error // why the bytes after those are dropped once they are sent
	over   bool  // nothing comes any more
	broken error // of reading or writing the file
	deaf   bool  // the reader is gone
	eager  bool  // back-pressure is off
	wg     sync.WaitGroup
}

// ahead is how much a program may write before its reader has read it.
const ahead = 1 << 20

// mostUnwritten is how much output waits in memory for room in the file.
const mostUnwritten = 16 << 20

// newSpool begins to pass on what a program writes, after the first have bytes of
// the file at path, which come from earlier runs.
func newSpool(path string, have int64, to *os.File, patience time.Duration) (_ *spool, err error) {
	s := &spool{have: have, to: to, patience: patience, marked: have, budget: checkBudget}
	s.change = sync.NewCond(&s.mu)
	if s.file, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	if st, serr := s.file.Stat(); serr != nil || st.Size() < have {
		return nil, errors.Join(fmt.Errorf("%s is shorter than the %d bytes that were written", path, have), serr, s.file.Close())
	}
	if s.woke, s.wake, err = os.Pipe(); err != nil {
		return nil, errors.Join(err, s.file.Close())
	}
	var p [2]int
	if err = errors.Join(s.file.Truncate(have), unix.Pipe2(p[:], unix.O_CLOEXEC)); err == nil {
		err = unix.SetNonblock(p[0], true)
	}
	if err != nil {
		return nil, errors.Join(err, s.file.Close(), s.wake.Close(), s.woke.Close())
	}
	s.in, s.end = p[0], os.NewFile(uintptr(p[1]), "output") //nolint:gosec // a descriptor
	s.wg.Go(s.pull)
	s.wg.Go(s.send)
	return s, nil
}

// pull moves what the program writes into the file, until nobody can write to the
// pipe any more or wake is closed.
func (s *spool) pull() {
	defer func() { _ = errors.Join(unix.Close(s.in), s.woke.Close()) }() // only read from
	fds := []unix.PollFd{
		{Fd: int32(s.in), Events: unix.POLLIN},        //nolint:gosec // a descriptor
		{Fd: int32(s.woke.Fd()), Events: unix.POLLIN}, //nolint:gosec // a descriptor
	}
	for {
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) {
			s.finish(err)
			return
		}
		s.mu.Lock()
		done, err := s.advance()
		s.mu.Unlock()
		if done || err != nil || fds[1].Revents != 0 {
			s.finish(err)
			return
		}
	}
}

// advance is take under back-pressure and within the budget; s.mu is held.
func (s *spool) advance() (done bool, err error) {
	for s.have-s.sent > ahead && !s.over && !s.eager {
		s.change.Wait()
	}
	before := s.have
	if done, err = s.take(); err != nil {
		return done, err
	}
	if s.unkept != nil {
		return done, s.dropSent()
	}
	switch err := s.write(); {
	case err != nil && !host.IsFull(err):
		return done, err
	case len(s.rest) > mostUnwritten, err != nil && s.have-s.marked > smallCopy: // the budget may not know a quota
		s.unkept = errNoRoom(s.file.Name(), s.have)
	case before/ahead != s.have/ahead:
		s.unkept = s.budget(s.file.Name(), s.have, s.have+ahead)
	}
	return done, nil
}

// restAt returns the offset of s.rest in the output; s.mu is held.
func (s *spool) restAt() int64 { return s.have - int64(len(s.rest)) }

// write moves s.rest into the file; s.mu is held.
func (s *spool) write() error {
	n, err := s.file.WriteAt(s.rest, s.restAt())
	s.rest = s.rest[n:]
	return err
}

// dropSent frees the memory and the room of what was sent, and no checkpoint needs; s.mu is held.
func (s *spool) dropSent() error {
	if s.sent < s.restAt() {
		return nil
	}
	s.rest = s.rest[s.sent-s.restAt():]
	if st, err := s.file.Stat(); err != nil || st.Size() <= s.marked {
		return err
	}
	return s.file.Truncate(s.marked)
}

// take reads what is in the pipe; s.mu is held. done is true when nobody can write
// to it any more.
func (s *spool) take() (done bool, err error) {
	if s.over {
		return true, nil
	}
	buf := make([]byte, 64<<10)
	size, err := unix.FcntlInt(uintptr(s.in), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		return true, err
	}
	defer s.change.Broadcast()
	for limit := s.have + int64(size); s.have <= limit; { // a fast writer never lets the pipe run empty
		n, err := unix.Read(s.in, buf)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return false, nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return true, err
		case n == 0:
			return true, nil
		}
		s.rest, s.have = append(s.rest, buf[:n]...), s.have+int64(n)
	}
	return false, nil
}

// setEager turns back-pressure off, or on again.
func (s *spool) setEager(eager bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.eager = eager
	s.change.Broadcast()
}

// finish says that nothing comes any more.
func (s *spool) finish(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.over = true
	s.broken = errors.Join(s.broken, err)
	s.change.Broadcast()
}

// send gives the output to the reader.
func (s *spool) send() {
	buf := make([]byte, 64<<10)
	for {
		s.mu.Lock()
		for s.sent == s.have && !s.over {
			s.change.Wait()
		}
		at, inFile := s.sent, s.sent < s.restAt()
		n := min(int64(len(buf)), s.restAt()-at)
		if !inFile {
			n = int64(copy(buf, s.rest[at-s.restAt():]))
		}
		s.mu.Unlock()
		if n == 0 {
			return
		}
		var err error
		if inFile {
			_, err = s.file.ReadAt(buf[:n], at)
		}
		if err == nil {
			_, err = s.to.Write(buf[:n])
		}
		if err != nil {
			s.deafen(err)
			return
		}
		s.mu.Lock()
		s.sent += n
		s.change.Broadcast()
		s.mu.Unlock()
	}
}

// lastWords is how long a program may go on after its reader is gone. When a run
// ends, the script and the readers in it end first: the program is then to be
// checkpointed, not to see a broken pipe.
const lastWords = 5 * time.Second

// deafen breaks the program's pipe after s.patience, because its reader is gone: its
// next write fails.
func (s *spool) deafen(err error) {
	timer := time.AfterFunc(s.patience, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.deaf = true
		s.change.Broadcast()
	})
	defer timer.Stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !errors.Is(err, unix.EPIPE) {
		s.broken = errors.Join(s.broken, fmt.Errorf("pass output on: %w", err))
	}
	for !s.deaf && !s.over {
		s.change.Wait()
	}
	if !s.over {
		s.over = true
		_ = s.wake.Close() // pull closes the pipe: the next write of the program fails
		s.change.Broadcast()
	}
}

// mark returns how many bytes a frozen program has written; they are in
// the file, durably.
func (s *spool) mark() (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unkept != nil {
		return 0, s.unkept
	}
	_, err := s.take()
	if err := errors.Join(err, relink(s.file), s.write()); err != nil {
		return 0, err
	}
	s.marked = s.have
	return s.have, errors.Join(s.broken, s.file.Sync())
}

// drain waits until all that the program wrote before its end is passed on.
func (s *spool) drain() error {
	s.wg.Wait()
	return s.broken
}

// drop leaves what was not passed on yet to the next run.
func (s *spool) drop() {
	s.finish(nil)
	_ = s.wake.Close() // closed twice after deafen, which is harmless
}

// leftInPipe returns the unread bytes of a pipe that has no writer any more, and
// leaves them there. whole is false when it still has one. Source: tee(2), pipe(7).
func leftInPipe(f *os.File) (left []byte, whole bool, err error) {
	fds := []unix.PollFd{{Fd: int32(f.Fd())}} //nolint:gosec // a descriptor
	// An interrupted poll had no event to report.
	if _, err := unix.Poll(fds, 0); err != nil && !errors.Is(err, unix.EINTR) {
		return nil, false, err
	}
	if fds[0].Revents&unix.POLLHUP == 0 {
		return nil, false, nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, false, err
	}
	defer r.Close() //nolint:errcheck // scratch
	size, err := unix.FcntlInt(f.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, size)
	}
	if err == nil {
		_, err = unix.Tee(int(f.Fd()), int(w.Fd()), size, unix.SPLICE_F_NONBLOCK) //nolint:gosec // descriptors
		if errors.Is(err, unix.EAGAIN) {
			err = nil
		}
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, false, fmt.Errorf("look at standard input: %w", err)
	}
	left, err = io.ReadAll(r)
	return left, err == nil, err
}
