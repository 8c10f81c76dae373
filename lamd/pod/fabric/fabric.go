// Package fabric answers the libfabric provider that --fabric loads into the ranks of a pod.
//
// A connection carries one line. "incarnation" is answered by that of the job, in decimal; the provider uses it to
// drop the frames of ranks that were replaced. "warn TEXT" is for the user, and has no answer.
//
// After the line "directory" the connection stays, and carries the requests of lamd/pod/internal/directory.
//
// That is version 2 of the protocol. A job keeps its provider over upgrades, so these lines stay served as they are.
// A later version adds lines; those that a supervisor does not know get no answer.
package fabric

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

const (
	longestLine = 512 // bytes; the rest of a warning is cut off
	mostClients = 256 // at a time; others wait in the backlog
	patience    = 10 * time.Second
)

// Config is what a Server needs. The functions are called concurrently.
type Config struct {
	Name        string // of the socket
	Incarnation func() job.Incarnation
	Warn        func(text string)
	// Directory serves such a connection until ctx ends, and closes it. It may be nil.
	Directory func(ctx context.Context, conn io.ReadWriteCloser)
}

// Server is the supervisor's side. Safe for concurrent use.
type Server struct {
	cfg      Config
	listener *net.UnixListener
	asked    atomic.Bool
}

// Listen makes the socket in the caller's network namespace. Run closes it.
func Listen(cfg Config) (*Server, error) {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: cfg.Name})
	if err != nil {
		return nil, fmt.Errorf("socket for --fabric: %w", err)
	}
	return &Server{cfg: cfg, listener: l}, nil
}

// Asked reports whether any process has opened the provider.
func (s *Server) Asked() bool { return s.asked.Load() }

// Run serves until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	context.AfterFunc(ctx, func() { _ = s.listener.Close() })
	var clients sync.WaitGroup
	defer clients.Wait()
	for slots := make(chan struct{}, mostClients); ctx.Err() == nil; {
		conn, err := s.listener.Accept()
		if err != nil { // a lack of descriptors passes
			wait.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		if !control.IsOwn(conn) { // in the network of a host
			_ = conn.Close()
			continue
		}
		slots <- struct{}{}
		clients.Go(func() {
			rest := s.answer(ctx, conn)
			if <-slots; rest != nil {
				s.cfg.Directory(ctx, rest)
			}
		})
	}
	return ctx.Err()
}

// answer closes the connection, unless it returns the rest of it for the directory.
func (s *Server) answer(ctx context.Context, conn net.Conn) (rest io.ReadWriteCloser) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	keep := context.AfterFunc(ctx, func() { _ = conn.Close() })
	in := bufio.NewReaderSize(conn, longestLine)
	raw, _ := in.ReadSlice('\n') // part of a warning is better than none
	line := string(raw)
	if line == "directory\n" && s.cfg.Directory != nil && keep() {
		return struct {
			io.Reader
			io.WriteCloser
		}{in, conn}
	}
	if text, ok := strings.CutPrefix(line, "warn "); ok {
		s.cfg.Warn(text)
	} else if line == "incarnation\n" {
		s.asked.Store(true)
		_, _ = fmt.Fprintf(conn, "%d\n", s.cfg.Incarnation()) // the provider asks again
	}
	return nil
}
