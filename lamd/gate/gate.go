package gate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
)

// Command is the first argument with which a program must call Main.
const Command = "gate"

// orderFD is the descriptor that a gate inherits: the socket to the callers of Open.
const orderFD = 3

// gate carries one pod's traffic to the outside.
type gate struct {
	link   *os.File
	log    zerolog.Logger
	dialer net.Dialer
	work   sync.WaitGroup

	passages passages
	senders  senders
}

// Main is the command Command: it carries the traffic of pods to the outside until the
// other end of its socket is closed.
//
// Expected errors: those of the kernel about what it was given.
func Main(ctx context.Context, log zerolog.Logger) error {
	conn, err := net.FileConn(os.NewFile(orderFD, "orders"))
	if err != nil {
		return fmt.Errorf("gate: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	var pods sync.WaitGroup
	defer pods.Wait()
	defer cancel()
	for {
		files, err := receive(conn.(*net.UnixConn)) //nolint:forcetypeassert // Start made it
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("gate: %w", err)
		}
		pods.Go(func() {
			if err := serve(ctx, files, log); ctx.Err() == nil {
				log.Info().Err(err).Msg("a pod has no way to the outside any more") // usually the pod has ended
			}
		})
	}
}

// serve carries a pod's traffic until ctx or the pod's link ends. It closes the files.
func serve(ctx context.Context, pod []*os.File, log zerolog.Logger) error {
	g := &gate{
		link: pod[0], log: log,
		passages: passages{byRank: map[route]*passage{}, byDoor: map[uint16]*passage{}},
		senders:  senders{byRoute: map[route]net.Conn{}},
	}
	open := []io.Closer{g.link}
	eg, ctx := errgroup.WithContext(ctx)
	shut := func() {
		for _, c := range open {
			_ = c.Close() // also unblocks its waiters; it may be closed already
		}
	}
	defer shut()
	var work []func() error
	for i, f := range pod[1:] {
		run, c, err := g.listen(ctx, f, i == 0)
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
		open, work = append(open, c), append(work, run)
	}
	defer context.AfterFunc(ctx, shut)() // open is complete by now
	for _, run := range append(work, func() error { return g.fromPod(ctx) }) {
		eg.Go(run)
	}
	err := eg.Wait()
	g.work.Wait()
	return err
}

// listen returns the function that serves a socket of the pod: its door, or a name server's
// socket.
func (g *gate) listen(ctx context.Context, f *os.File, door bool) (run func() error, _ io.Closer, err error) {
	if c, err := net.FilePacketConn(f); err == nil {
		return func() error { return g.nameQueries(ctx, c.(*net.UDPConn)) }, c, nil //nolint:forcetypeassert // Open made it
	}
	l, err := net.FileListener(f)
	if door {
		return func() error { return g.take(ctx, l) }, l, err
	}
	return func() error { return g.nameStreams(ctx, l) }, l, err
}

// fromPod takes every packet that leaves the pod.
func (g *gate) fromPod(ctx context.Context) error {
	for buf := make([]byte, maxDatagram); ; {
		n, err := g.link.Read(buf)
		if err != nil {
			return fmt.Errorf("packets of the pod: %w", err)
		}
		switch p := parse(buf[:n]); {
		case p == nil, p.to().Addr().IsLoopback(), p.to().Addr().IsUnspecified(): // the host's own
		case p[protocol] == protoTCP:
			g.tcp(ctx, p)
		default:
			g.udp(ctx, p)
		}
	}
}

// toPod gives the pod a packet; nil is ignored. A packet that the pod's kernel rejects is
// lost, as on any network: the link may be down.
func (g *gate) toPod(p packet) {
	if p == nil {
		return
	}
	if _, err := g.link.Write(p); err != nil {
		g.log.Debug().Err(err).Msg("packet lost")
	}
}
