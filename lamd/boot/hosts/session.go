package hosts

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// session is the conversation with the agent of one host. One goroutine at a time
// uses it.
type session struct {
	host   string
	cmd    *exec.Cmd // nil: the agent has connected back, see callAll
	in     io.WriteCloser
	out    *bufio.Reader
	said   *lastWords // on its standard error
	cancel context.CancelFunc
	heard  bool   // the agent is there
	told   func() // Options.Told

	reading sync.Mutex  // guards out: close may come while an answer is awaited
	ending  atomic.Bool // the agent has answered doEnd
}

// lastWords keeps the end of the output of a launcher and of the shell behind it. It is
// safe for concurrent use.
type lastWords struct {
	mu  sync.Mutex // guards buf
	buf []byte
}

const lastWordsMax = 4 << 10

func (l *lastWords) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf = append(l.buf, b...)
	l.buf = l.buf[max(0, len(l.buf)-lastWordsMax):]
	return len(b), nil
}

// line returns the last line.
func (l *lastWords) line() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := bytes.Split(bytes.TrimSpace(l.buf), []byte("\n"))
	return strings.TrimSpace(string(all[len(all)-1]))
}

// goodbyeMax is how long an agent may take to end what it started.
const goodbyeMax = 30 * time.Second

// call starts an agent on a host with a command line.
func call(ctx context.Context, host string, line []string) (*session, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // its end has to be orderly
	s := &session{host: host, said: &lastWords{}, cancel: cancel}
	s.cmd = launcherCommand(ctx, line, s.said)
	out, err := s.cmd.StdoutPipe()
	if err == nil {
		s.in, err = s.cmd.StdinPipe()
	}
	if err == nil {
		err = s.cmd.Start()
	}
	if err != nil {
		cancel()
		return nil, cannotStart(s.cmd, err)
	}
	s.out = bufio.NewReader(out)
	return s, nil
}

func launcherCommand(ctx context.Context, line []string, said *lastWords) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for us, not for the launcher
	cmd.Stderr = said
	cmd.WaitDelay = time.Second
	return cmd
}

func cannotStart(cmd *exec.Cmd, err error) error {
	return apierror.New(apierror.Refused, "cannot start %s: %w", cmd.Args[0], err).WithExit(job.ExitConfig)
}

// ask sends one request and waits for its answer, which goes into out unless that is
// nil. When ctx ends first, the session has to be closed.
//
// Expected errors: *apierror.Error of the agent, or one that says why there is none.
func (s *session) ask(ctx context.Context, do string, in, out any) error {
	with, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	line, err := json.Marshal(request{Do: do, With: with})
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	return s.exchange(ctx, do, line, out)
}

// exchange is ask for a line that is encoded already.
func (s *session) exchange(ctx context.Context, do string, line []byte, out any) error {
	got := make(chan error, 1)
	var a answer
	go func() {
		_, err := s.in.Write(append(line, '\n'))
		got <- errors.Join(s.read(&a), err)
	}()
	select {
	case <-ctx.Done():
		if !s.heard {
			s.cancel() // else the agent has to end in order: see close, which ends the goroutine
		}
		return apierror.New(apierror.Unavailable, "no answer in time%s", s.said.suffix()).WithExit(job.ExitNoNodes)
	case err := <-got:
		s.heard = s.heard || err == nil
		switch {
		case err != nil:
			return s.lost()
		case a.Error != nil:
			return a.Error
		case a.Lam != Protocol:
			return apierror.New(apierror.Refused, "its lamd speaks version %d of the protocol, this one %d; install the same release on all hosts, or use --ship",
				a.Lam, Protocol).WithExit(job.ExitConfig)
		case out == nil:
			return nil
		}
		if err := json.Unmarshal(a.Out, out); err != nil {
			return fmt.Errorf("answer to %s: %w", do, err)
		}
		return nil
	}
}

// read takes the next answer; output of shell startup files is skipped.
func (s *session) read(a *answer) error {
	s.reading.Lock()
	defer s.reading.Unlock()
	for {
		line, err := s.out.ReadBytes('\n')
		if err != nil {
			return err
		}
		switch {
		case json.Unmarshal(line, a) != nil || a.Lam == 0:
		case a.Told:
			s.told()
			*a = answer{}
		default:
			return nil
		}
	}
}

// follow reads until the agent has ended. The only request that may be open is doEnd.
func (s *session) follow() {
	for s.read(&answer{}) == nil {
		s.ending.Store(true)
	}
}

// suffix returns the last line as the end of a message.
func (l *lastWords) suffix() string {
	if line := l.line(); line != "" {
		return ": " + line
	}
	return ""
}

// Exit statuses of a shell that finds no program, and of ssh for its own faults.
const (
	notFound = 127
	noExec   = 126
	sshFault = 255
)

// lost says why there is no agent any more.
func (s *session) lost() error {
	_ = s.in.Close()
	defer s.cancel()
	if s.cmd == nil {
		return apierror.New(apierror.Unavailable, "lost (its agent has ended)%s", s.said.suffix()).WithExit(job.ExitNoNodes)
	}
	status := exitStatus(s.cmd.Wait())
	switch status {
	case notFound, noExec:
		return apierror.New(apierror.Refused, "there is no lamd%s; install lampause there, at the same place, or use --ship", s.said.suffix()).WithExit(job.ExitConfig)
	case sshFault:
		return apierror.New(apierror.Unavailable, "cannot be reached%s; `%s` has to work without a password", s.said.suffix(), s.test()).WithExit(job.ExitNoNodes)
	}
	return apierror.New(apierror.Unavailable, "lost (%s ended with status %d)%s", s.cmd.Args[0], status, s.said.suffix()).WithExit(job.ExitNoNodes)
}

// test is a command by which the user can see the same fault.
func (s *session) test() string { return s.cmd.Args[0] + " " + s.host + " true" }

// close ends the session: the agent undoes what it was not told to keep.
func (s *session) close() {
	timer := time.AfterFunc(goodbyeMax, s.cancel)
	defer timer.Stop()
	_ = s.in.Close()
	if s.cmd == nil {
		s.follow()
	} else {
		_ = s.cmd.Wait()
	}
	s.cancel()
}
