package call

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// The standard streams of a step go through the batch system. The program gets those
// of the script instead: only then is it known what it had written to them at a
// checkpoint. So the command in the script hands its own streams over, through a
// socket. It passes signals on the same way, and learns how the program ended: of a
// killed process the batch system reports only that it was killed.

// message is what goes through the socket.
type message struct {
	Outputs []system.Output `json:"outputs,omitempty"` // of the script; with the streams
	Caller  int             `json:"caller,omitempty"`  // pid of the command; with the streams
	Signal  unix.Signal     `json:"signal,omitempty"`  // for the program
	Result  *Result         `json:"result,omitempty"`  // of the program
}

// Result is how a call in a batch script ends.
type Result struct {
	Code  int  `json:"code"`           // exit code, if the program ended
	Saved bool `json:"saved"`          // else: it goes on in the next run
	InJob bool `json:"-"`              // a batch system begins the next run
	Stop  bool `json:"stop,omitempty"` // see StopError
}

// ExitCode is what the command ends with.
func (r Result) ExitCode() int {
	if r.Saved {
		return job.ExitCheckpoint
	}
	return r.Code
}

// maxMessage bounds a message, in bytes.
const maxMessage = 64 << 10

// Offer hands the streams of a command in a script over to the processes of its step.
type Offer struct {
	Name string // of the socket where they ask for the streams

	l       net.Listener
	over    sync.WaitGroup
	mu      sync.Mutex // guards the fields below
	conns   []*net.UnixConn
	early   []unix.Signal // that came before a process took the streams
	results []Result
}

// NewOffer gives own to processes of the same user, until Close.
//
// Expected errors: those of listening.
func NewOffer(ctx context.Context, own streams.Stdio, outputs []system.Output) (*Offer, error) {
	o := &Offer{Name: "@lam-" + strconv.Itoa(os.Getpid()) + "-" + strconv.FormatInt(time.Now().UnixNano(), 36)}
	var err error
	if o.l, err = (&net.ListenConfig{}).Listen(ctx, "unixpacket", o.Name); err != nil {
		return nil, fmt.Errorf("hand over standard streams: %w", err)
	}
	o.over.Go(func() {
		for {
			c, err := o.l.Accept()
			if err != nil {
				return // closed
			}
			u := c.(*net.UnixConn) //nolint:forcetypeassert // of a unix socket
			if give(u, own, outputs) != nil {
				_ = c.Close() // the other end reports the error
				continue
			}
			o.mu.Lock()
			o.conns = append(o.conns, u)
			early := o.early
			o.early = nil
			o.mu.Unlock()
			for _, s := range early {
				o.Signal(s)
			}
			o.over.Go(func() { o.listen(u) })
		}
	})
	return o, nil
}

// listen waits for the result of one process.
func (o *Offer) listen(c *net.UnixConn) {
	buf := make([]byte, maxMessage)
	for {
		n, err := c.Read(buf)
		if err != nil || n == 0 {
			return // it has ended
		}
		var m message
		if json.Unmarshal(buf[:n], &m) == nil && m.Result != nil {
			o.mu.Lock()
			o.results = append(o.results, *m.Result)
			o.mu.Unlock()
		}
	}
}

// Signal passes a signal on.
func (o *Offer) Signal(s unix.Signal) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.conns) == 0 {
		o.early = append(o.early, s)
		return
	}
	b, _ := json.Marshal(message{Signal: s}) //nolint:errcheck,errchkjson // a number
	for _, c := range o.conns {
		_, _ = c.Write(b) //nolint:errcheck // it may have ended
	}
}

// Close ends the offer and returns the results. missing is how many processes took
// the streams and ended without a result.
//
// Precondition: the step has ended.
func (o *Offer) Close() (results []Result, missing int) {
	_ = o.l.Close() // ends Accept
	o.over.Wait()
	for _, c := range o.conns {
		_ = c.Close()
	}
	return o.results, len(o.conns) - len(o.results)
}

// give sends the streams to a process of our user.
func give(c *net.UnixConn, own streams.Stdio, outputs []system.Output) error {
	cred, err := control.Peer(c)
	if err != nil {
		return err
	}
	if int(cred.Uid) != os.Geteuid() {
		return fmt.Errorf("uid %d: %w", cred.Uid, unix.EPERM)
	}
	b, err := json.Marshal(message{Outputs: outputs, Caller: os.Getpid()})
	if err != nil {
		return err
	}
	_, _, err = c.WriteMsgUnix(b, unix.UnixRights(int(own[0].Fd()), int(own[1].Fd()), int(own[2].Fd())), nil)
	return err
}

// Link is the other end of an Offer.
type Link struct {
	Stdio   streams.Stdio
	Outputs []system.Output
	Caller  int // as in Config
	// Inherited is empty in a step: srun passes no other descriptors to its tasks.
	Inherited streams.Inherited

	c *net.UnixConn
}

// Take takes the streams that are offered at name. Signals that are passed on go to
// signals, as Passed.
//
// Expected errors: those of connecting; one when nothing is given.
func Take(ctx context.Context, name string, signals chan<- os.Signal) (*Link, error) {
	ctx, cancel := context.WithTimeout(ctx, system.AskLimit)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unixpacket", name)
	if err != nil {
		return nil, fmt.Errorf("the script's standard streams: %w (a step runs on the node of its script)", err)
	}
	l := &Link{c: conn.(*net.UnixConn)} //nolint:forcetypeassert // of a unix socket
	if err := l.receive(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("the script's standard streams were not given: %w", err), conn.Close())
	}
	go func() { // ends with the process
		buf := make([]byte, maxMessage)
		for {
			n, err := l.c.Read(buf)
			if err != nil || n == 0 {
				return
			}
			var m message
			if json.Unmarshal(buf[:n], &m) == nil && m.Signal != 0 {
				signals <- Passed(m.Signal)
			}
		}
	}()
	return l, nil
}

func (l *Link) receive(ctx context.Context) error {
	deadline, _ := ctx.Deadline()
	if err := l.c.SetDeadline(deadline); err != nil {
		return err
	}
	buf, oob := make([]byte, maxMessage), make([]byte, unix.CmsgSpace(3*4))
	n, on, _, _, err := l.c.ReadMsgUnix(buf, oob)
	if err != nil {
		return err
	}
	var m message
	if err := json.Unmarshal(buf[:n], &m); err != nil {
		return err
	}
	l.Outputs, l.Caller = m.Outputs, m.Caller
	fds := kernel.ParseRights(oob[:on])
	if len(fds) != len(l.Stdio) {
		return unix.EBADF
	}
	for i, fd := range fds {
		unix.CloseOnExec(fd)
		l.Stdio[i] = os.NewFile(uintptr(fd), [3]string{"/dev/stdin", "/dev/stdout", "/dev/stderr"}[i]) //nolint:gosec // a descriptor
	}
	return l.c.SetDeadline(time.Time{})
}

// Report tells the command in the script how the program ended.
func (l *Link) Report(r Result) error {
	b, err := json.Marshal(message{Result: &r})
	if err == nil {
		_, err = l.c.Write(b)
	}
	return err
}

// Passed is a signal that the command in the script received: it comes from the
// script, not from the batch system.
type Passed unix.Signal

// Signal implements os.Signal.
func (Passed) Signal() {}

// String implements os.Signal.
func (p Passed) String() string { return unix.Signal(p).String() }
