package netcall

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Server is the supervisor's side. A pod that starts over has one pod-init after another, and each dials anew. Safe for
// concurrent use.
type Server struct {
	// File is for pod-init to inherit.
	File *os.File

	socket int // the other end of File
}

// NewServer returns a server, which lasts as long as the process.
//
// Expected errors: EMFILE.
func NewServer() (*Server, error) {
	ends, err := makePair()
	if err != nil {
		return nil, fmt.Errorf("line to pod-init: %w", err)
	}
	return &Server{socket: ends[0], File: os.NewFile(uintptr(ends[1]), "calls")}, nil //nolint:gosec // a descriptor
}

// Serve passes each call to handle until ctx ends. Other calls wait until handle returns; Finish may follow later.
func (s *Server) Serve(ctx context.Context, handle func(*Call)) error {
	defer context.AfterFunc(ctx, func() { _ = unix.Shutdown(s.socket, unix.SHUT_RD) })()
	for {
		_, fd, err := receivePacket(s.socket, make([]byte, 1))
		if ctx.Err() != nil {
			closeIfOpen(fd)
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("socket calls of the pod: %w", err)
		}
		if l, err := openLine(fd); err == nil { // else that pod-init has ended
			(&session{line: l, ended: ctx.Done()}).serve(ctx, handle)
		}
	}
}

// session has the calls of one pod-init.
type session struct {
	line  *line
	ended <-chan struct{} // with the pod
	open  sync.Map        // id -> *Call
}

func (s *session) serve(ctx context.Context, handle func(*Call)) {
	defer s.line.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, s.line.interrupt)()
	for {
		m, fd, err := s.line.receive()
		if err != nil {
			return
		}
		if m.Request != nil {
			c := &Call{Request: *m.Request, Socket: fd, id: m.ID, session: s, committed: make(chan struct{})}
			c.ctx, c.cancel = context.WithCancel(ctx) //nolint:fatcontext // one for each call
			s.open.Store(c.id, c)
			if m.HasFD && fd < 0 {
				c.Fail(unix.ENOBUFS)
			} else {
				handle(c)
			}
			continue
		}
		found, _ := s.open.Load(m.ID)
		if c, open := found.(*Call); open && m.Cancel {
			c.cancel()
		} else if open {
			close(c.committed)
		}
	}
}

// Call is a socket call of a process. It must end with Finish.
type Call struct {
	Request
	Socket int // our duplicate, or -1

	id        uint64
	session   *session
	ctx       context.Context //nolint:containedctx // that of a request
	cancel    context.CancelFunc
	committed chan struct{}
}

// Context ends when the call is cancelled.
func (c *Call) Context() context.Context { return c.ctx }

// Commit returns once the caller is sure to get the result. Unless the call is Sure it waits, which Serve's handler must not.
//
// Expected errors: context.Canceled.
func (c *Call) Commit() error {
	if c.Sure {
		return nil
	}
	_ = c.session.line.send(&message{ID: c.id}, -1) // else the session ends
	select {
	case <-c.committed:
		c.Sure = true
		return nil
	case <-c.ctx.Done():
		return context.Canceled
	}
}

// Suspend lets a call wait without a goroutine. Either cancelled is called, or the step that is given to resume; that step may
// Commit.
func (c *Call) Suspend(cancelled func()) (resume func(step func())) {
	claim := context.AfterFunc(c.ctx, cancelled)
	return func(step func()) {
		switch {
		case !claim():
		case c.Sure:
			step()
		default:
			go step() // ends with the call
		}
	}
}

// Fail is Finish for a call without a result.
func (c *Call) Fail(err error) { c.Finish(Reply{}, -1, err) }

// Finish sends the reply with the errno of err. The caller gets the socket result, unless that is -1; Finish closes it.
func (c *Call) Finish(reply Reply, result int, err error) {
	if errors.Is(err, context.Canceled) {
		reply.Errno = unix.ECANCELED
	} else if err != nil && !errors.As(err, &reply.Errno) {
		reply.Errno = unix.ECONNABORTED
	}
	c.session.open.Delete(c.id)
	c.cancel()
	closeIfOpen(c.Socket) // before the caller may close its own
	defer closeIfOpen(result)
	select {
	case <-c.session.ended: // no process is to notice
	default:
		if c.session.line.send(&message{ID: c.id, Reply: &reply}, result) != nil {
			_ = c.session.line.send(&message{ID: c.id, Reply: &Reply{Errno: unix.ENOBUFS}}, -1) // else pod-init has ended
		}
	}
}
