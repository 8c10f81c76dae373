package streams

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
)

// feed sits between a pipe of the script and the program that reads it, and counts what is read. The script
// writes everything again in the next run, which skips that much. A feed copies with tee(2), and takes from
// the script's pipe only what the program has read: the rest may be meant for a later command.
type feed struct {
	source int
	end    *os.File      // the program's
	writer *os.File      // of the same pipe, which holds one buffer: it is writable when it is empty
	holds  *atomic.Int32 // the end of input is held back unless this is 0
	stop   func()

	mu      sync.Mutex // guards the fields below
	read    ledger.PipeMark
	offered int // bytes that were copied and are still in source
	broken  error
	buf     [32 << 10]byte
}

const (
	feedSlice = 50 * time.Millisecond // how soon a waiting feed notices that it was stopped
	// endDelay is how long the end of input is held back. The signal that ends a run kills the writer, too, and
	// the program must be checkpointed before it takes that for the end.
	endDelay = 250 * time.Millisecond
)

var (
	errOtherData = errors.New("does not begin with the data that the program has read")
	errCutShort  = errors.New("goes on where it had ended for the program: its writer was killed in the last run")
)

// take removes up to n bytes from the source, and counts them.
func (f *feed) take(n int64) (int, error) {
	got, err := unix.Read(f.source, f.buf[:min(n, int64(len(f.buf)))])
	if err != nil {
		return 0, err
	}
	f.read.Bytes += int64(got)
	f.read.CRC = crc32.Update(f.read.CRC, crc32.IEEETable, f.buf[:got])
	return got, nil
}

// skip discards what the program had read in earlier runs. Of other data, a program that had read
// everything gets nothing.
//
// Expected errors: errOtherData, errCutShort; ctx's.
func (f *feed) skip(ctx context.Context, to ledger.PipeMark) error {
	same := to.Bytes == 0
	for to.Ended || f.read.Bytes < to.Bytes {
		want := to.Bytes - f.read.Bytes
		if want <= 0 {
			want = int64(len(f.buf))
		}
		if err := awaitEvent(ctx, f.source, unix.POLLIN); err != nil {
			return err
		}
		n, err := f.take(want)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
		if same {
			f.read = to
			return errCutShort
		}
		same = f.read.Bytes == to.Bytes && f.read.CRC == to.CRC
	}
	if to.Ended {
		f.read = to
	} else if !same {
		return errOtherData
	}
	return nil
}

// start makes the program's pipe, and fills it until stop is called.
func (f *feed) start(ctx context.Context) error {
	var p [2]int
	if err := unix.Pipe2(p[:], unix.O_CLOEXEC); err != nil {
		return err
	}
	f.end, f.writer = os.NewFile(uintptr(p[0]), "input"), os.NewFile(uintptr(p[1]), "input")
	if _, err := unix.FcntlInt(f.writer.Fd(), unix.F_SETPIPE_SZ, os.Getpagesize()); err != nil {
		return errors.Join(err, f.end.Close(), f.writer.Close())
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	f.stop = func() { cancel(); wg.Wait() }
	wg.Go(func() {
		err := f.run(ctx)
		if ctx.Err() != nil { // the program may still run, and must not see an end
			return
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.read.Ended, f.broken = true, errors.Join(err, f.writer.Close())
	})
	return nil
}

// run returns when the program is to see the end of input.
func (f *feed) run(ctx context.Context) error {
	for !f.read.Ended {
		if err := awaitEvent(ctx, int(f.writer.Fd()), unix.POLLOUT); err != nil {
			return err
		}
		if err := awaitEvent(ctx, f.source, unix.POLLIN); err != nil {
			return err
		}
		switch err := f.offer(); {
		case errors.Is(err, io.EOF):
			f.delayEnd(ctx)
			return nil
		case errors.Is(err, unix.EBUSY):
			time.Sleep(time.Millisecond)
		case err != nil && !errors.Is(err, unix.EAGAIN):
			return err
		}
	}
	return nil
}

// offer copies the next bytes. It returns EBUSY if the last ones are unread, in a pipe that the program has enlarged.
func (f *feed) offer() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.settle(); err != nil {
		return err
	}
	if f.offered > 0 {
		return unix.EBUSY
	}
	n, err := unix.Tee(f.source, int(f.writer.Fd()), 1<<20, unix.SPLICE_F_NONBLOCK)
	if err != nil {
		return err
	}
	if f.offered = int(n); n == 0 {
		return io.EOF
	}
	return nil
}

// settle takes from the source what the program has read; f.mu is held.
func (f *feed) settle() error {
	unread, err := unix.IoctlGetInt(int(f.end.Fd()), unix.TIOCINQ)
	for err == nil && f.offered > unread {
		var n int
		if n, err = unix.IoctlGetInt(f.source, unix.TIOCINQ); n == 0 {
			return errors.Join(errors.New("another process reads the pipe at the same time"), err)
		}
		n, err = f.take(int64(f.offered - unread))
		f.offered -= n
	}
	return err
}

func (f *feed) delayEnd(ctx context.Context) {
	for waited := time.Duration(0); waited < endDelay && ctx.Err() == nil; waited += feedSlice {
		if time.Sleep(feedSlice); f.holds.Load() > 0 {
			waited = 0
		}
	}
}

// mark returns what a program that is frozen, or has ended, has read.
func (f *feed) mark() (ledger.PipeMark, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := errors.Join(f.broken, f.settle())
	return f.read, err
}

// awaitEvent waits until poll(2) reports an event or a hang-up.
func awaitEvent(ctx context.Context, fd int, event int16) error {
	for ctx.Err() == nil {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, int(feedSlice.Milliseconds()))
		if n > 0 || err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
	return context.Cause(ctx)
}
