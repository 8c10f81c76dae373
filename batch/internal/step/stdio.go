package step

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step/node"
)

const chunkSize = 32 << 10

// stdio is srun's end of the tasks' standard streams.
type stdio struct {
	in       *os.File
	out, err *sink
	readers  []*node.Conn // the nodes that want input
}

// sink is standard output or error. After a failure it discards, so that the tasks run on, as under srun.
type sink struct {
	mu     sync.Mutex
	file   *os.File
	failed error
}

func openStdio(p *Plan) (s *stdio, err error) {
	stdin, stdout, stderr := p.routes()
	in, out, errs := p.ownFile(stdin), p.ownFile(stdout), p.ownFile(stderr)
	s = &stdio{in: os.Stdin, out: &sink{file: os.Stdout}, err: &sink{file: os.Stderr}}
	if in != "" {
		s.in, err = os.Open(in)
	}
	if p.makesDirs() {
		node.MakeParent(out)
		node.MakeParent(errs)
	}
	if err == nil && out != "" {
		s.out.file, err = node.OpenOutput(out, p.Options.Append, 0o644)
	}
	if err == nil && errs != "" {
		s.err.file, err = node.OpenOutput(errs, p.Options.Append, 0o644)
	}
	return s, err
}

func (s *sink) write(b []byte) {
	if len(b) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		_, s.failed = s.file.Write(b)
	}
}

// close reports lost output, except what a reader such as head(1) did not want.
func (s *stdio) close() error {
	for _, k := range []*sink{s.out, s.err} {
		if k.file != os.Stdout && k.file != os.Stderr {
			k.failed = cmp.Or(k.failed, k.file.Close())
		}
		if k.failed != nil && !errors.Is(k.failed, syscall.EPIPE) {
			return fmt.Errorf("output was lost: %w", k.failed)
		}
	}
	return nil
}

// attach connects a node to the streams. Precondition: feed has not been called.
func (s *stdio) attach(conn *node.Conn, l *node.Launch, events chan<- event) {
	if slices.ContainsFunc(l.Tasks, func(t node.Task) bool { return t.Stdin == "" }) {
		s.readers = append(s.readers, conn)
	}
	go s.receive(conn, events)
}

// receive writes a node's output, and passes on its other reports, up to the last.
func (s *stdio) receive(conn *node.Conn, events chan<- event) {
	for {
		report, err := conn.Receive()
		s.out.write(report.Stdout)
		s.err.write(report.Stderr)
		if report.Done || err != nil {
			_ = conn.Close() // pipes
			events <- event{done: true, err: err}
			return
		}
		if len(report.Exits) > 0 || report.MPI != nil {
			events <- event{host: conn.Host, exits: report.Exits, mpi: report.MPI}
		}
	}
}

// feed sends standard input to the nodes. Like srun, it reads ahead whether or not a task wants it.
func (s *stdio) feed() {
	buffer := make([]byte, chunkSize)
	for len(s.readers) > 0 {
		n, err := s.in.Read(buffer)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.EBADF) { // nohup(1) leaves it unreadable
			complain("%v", err)
		}
		s.readers = slices.DeleteFunc(s.readers, func(c *node.Conn) bool { return !c.SendInput(buffer[:n], err != nil) })
	}
}
