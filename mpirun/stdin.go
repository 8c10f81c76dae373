package mpirun

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// stdinChunk is how much of stdin is sent at once, in bytes. The next piece is
// read when the job has taken this one.
const stdinChunk = 32 << 10

// stdinSender takes the bytes of the job's standard input.
type stdinSender interface {
	Stdin(ctx context.Context, id job.ID, offset int64, data []byte, eof bool) (control.StdinTaken, error)
}

// patientSender repeats a request that fails, as when the disk of the reader's node is full: without its input,
// the rank would wait for ever. say is told of the first failure in a row.
type patientSender struct {
	to  stdinSender
	say func(string)
}

// Stdin implements stdinSender.
func (p patientSender) Stdin(ctx context.Context, id job.ID, offset int64, data []byte, eof bool) (control.StdinTaken, error) {
	for first := true; ; first = false {
		taken, err := p.to.Stdin(ctx, id, offset, data, eof)
		if ignoreClosed(err) == nil || ctx.Err() != nil {
			return taken, err
		}
		if first {
			p.say(fmt.Sprintf("job %v does not take its standard input; trying again: %v", id, err))
		}
		if !wait.Sleep(ctx, stdinProbe) {
			return taken, err
		}
	}
}

// stdinProbe is how often a sender that has nothing to send asks whether the job needs input
// resent.
const stdinProbe = time.Second

// inputGiven says whether the job has all of its input.
type inputGiven struct {
	atomic.Bool               // for good
	completeIn  atomic.Uint64 // or unless it starts again: see control.StdinTaken
}

// pumpStdin sends in to the rank that reads the standard input until no recovery can
// ask for any of it again, ctx ends, or the job takes no more. A failure to read counts
// as the end of the input. given is set when the job has all of it for good.
//
// Expected errors: those of the control client; not the job's end.
func pumpStdin(ctx context.Context, to stdinSender, id job.ID, in io.Reader, given *inputGiven) error {
	log, err := newInputLog()
	if err != nil {
		return err
	}
	defer log.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pieces := make(chan inputPiece) // unbuffered: the next is read when this one was taken
	go readInput(ctx, in, pieces)
	p := &stdinPump{to: to, id: id, log: log}
	for {
		if err := p.flush(ctx); err != nil {
			return ignoreClosed(err)
		}
		if p.eof && p.safe {
			given.Store(true)
			return nil
		}
		given.completeIn.Store(uint64(p.completeIn))
		var probe <-chan time.Time
		if p.eof || log.base < log.end {
			probe = time.After(stdinProbe)
		}
		select {
		case piece := <-pieces:
			p.eof = piece.eof
			if err := log.append(piece.data); err != nil {
				return err
			}
		case <-probe:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// inputPiece is what one read of stdin gave.
type inputPiece struct {
	data []byte
	eof  bool
}

// readInput reads in to its end, or until ctx ends; a read that blocks is left
// behind then.
func readInput(ctx context.Context, in io.Reader, pieces chan<- inputPiece) {
	for {
		if awaitForeground(ctx, in) != nil {
			return
		}
		buf := make([]byte, stdinChunk)
		n, err := in.Read(buf)
		if n == 0 && err == nil {
			continue
		}
		select {
		case pieces <- inputPiece{buf[:n], err != nil}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// stdinPump sends what is in its log. It is not safe for concurrent use.
type stdinPump struct {
	to   stdinSender
	id   job.ID
	log  *inputLog
	sent int64 // everything below was taken
	eof  bool  // nothing follows the log
	safe bool  // all that was taken, and the end, will not be asked for again

	completeIn job.Incarnation // of the last answer
}

// flush sends until all is taken. It sends at least once, even nothing, as the answer
// gives the offset from which the job wants input: a restarted rank needs again what it read after
// its checkpoint.
func (p *stdinPump) flush(ctx context.Context) error {
	for {
		data, err := p.log.piece(p.sent)
		if err != nil {
			return err
		}
		eof := p.eof && p.sent+int64(len(data)) == p.log.end
		taken, err := p.to.Stdin(ctx, p.id, p.sent, data, eof)
		if err != nil {
			return err
		}
		if taken.Offset < p.log.base || taken.Offset > p.sent+int64(len(data)) {
			return fmt.Errorf("stdin: %d bytes at %d were sent, and taken up to %d; what is below %d is not kept", len(data), p.sent, taken.Offset, p.log.base)
		}
		if err := p.log.forget(min(taken.Safe, taken.Offset)); err != nil {
			return err
		}
		stuck := taken.Offset == p.sent && len(data) > 0
		p.sent = taken.Offset
		if p.sent == p.log.end && eof == p.eof {
			p.completeIn = taken.CompleteIn
			p.safe = taken.SafeEOF && taken.Safe >= p.log.end
			return nil
		}
		if stuck { // nothing taken yet: the job is not ready
			if !wait.Sleep(ctx, 100*time.Millisecond) {
				return context.Cause(ctx)
			}
		}
	}
}

// ignoreClosed drops the error that says nobody reads any more.
func ignoreClosed(err error) error {
	if apierror.CodeOf(err) == apierror.Ended {
		return nil
	}
	return err
}

// awaitForeground returns when in may be read without stopping this process:
// a read of the terminal from the background raises SIGTTIN (tty_ioctl(2)).
func awaitForeground(ctx context.Context, in io.Reader) error {
	f, ok := in.(*os.File)
	for ok && ctx.Err() == nil {
		group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
		if err != nil || group == unix.Getpgrp() {
			return nil //nolint:nilerr // not a terminal of ours, or in the foreground
		}
		wait.Sleep(ctx, 500*time.Millisecond)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return nil
}
