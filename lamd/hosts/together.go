package hosts

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/trust"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// The agents that Options.LaunchAll starts get an argument and a variable, and connect back to the caller. They do
// not talk through the launcher: srun kills a step on all nodes when its connection to one of them breaks, whatever
// its options say. It drops that connection without harm once the task has closed its output.
const (
	connectBack    = "--connect"
	ticketVariable = "LAM_AGENT_TICKET"
	nameVariable   = "SLURMD_NODENAME"
)

// ticket is the value of ticketVariable. Only those who have it can connect.
type ticket struct {
	Caller   []netip.AddrPort `json:"caller"` // alternatives
	Identity *trust.Identity  `json:"identity"`
}

// noKeepAlive lets a connection outlast an outage of the network, or of its other end: the cluster judges those.
const noKeepAlive = -1

// together is the one launcher of all agents.
type together struct {
	said  lastWords
	kill  context.CancelFunc
	ended chan struct{}
	err   error // how it ended; set before ended is closed
}

// callAll opens the sessions with all hosts. The caller has the given addresses.
//
// Expected errors: *apierror.Error that names the hosts whose agents are missing.
func (b *boot) callAll(ctx context.Context, addrs []netip.Addr) error {
	d, err := openDoor(ctx, addrs, b.o.Ports.usual())
	if err != nil {
		return err
	}
	defer d.close()
	if b.together, err = launchAll(ctx, slices.Concat(b.o.LaunchAll, []string{b.o.Lamd, "agent", connectBack}), d.ticket); err != nil {
		return err
	}
	missing := map[string]*host{}
	for _, h := range b.hosts {
		missing[h.entry.Host] = h
	}
	for len(missing) > 0 {
		var why string
		select {
		case s := <-d.guests:
			if h := missing[s.host]; h != nil {
				delete(missing, s.host)
				h.s = b.together.adopt(s)
				b.advance()
			} else {
				s.cancel()
			}
			continue
		case <-b.together.ended:
			why = fmt.Sprintf("its launcher has ended with status %d", exitStatus(b.together.err))
		case <-ctx.Done():
			why = "none has connected in time"
		}
		return apierror.New(apierror.Unavailable, "no agent on %s: %s%s; these hosts must be up, have %s, and reach TCP ports %v of this one",
			job.NodeList(b.names(func(h *host) bool { return h.s == nil })), why, b.together.said.suffix(), b.o.Lamd, b.o.Ports.usual()).WithExit(job.ExitNoNodes)
	}
	return nil
}

// ownAddresses returns those at which other hosts may reach this one.
func ownAddresses() (addrs []netip.Addr, err error) {
	all, err := links()
	for _, l := range all {
		if a := l.Prefix.Addr(); a.Is4() && !a.IsLinkLocalUnicast() && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs, err
}

func launchAll(ctx context.Context, line []string, t ticket) (*together, error) {
	text, err := json.Marshal(t)
	if err != nil {
		return nil, fmt.Errorf("encode ticket: %w", err)
	}
	l := &together{ended: make(chan struct{})}
	ctx, l.kill = context.WithCancel(context.WithoutCancel(ctx)) // its end has to be orderly
	cmd := launcherCommand(ctx, line, &l.said)
	cmd.Stdout = &l.said
	cmd.Env = append(os.Environ(), ticketVariable+"="+string(text))
	if err := cmd.Start(); err != nil {
		l.kill()
		return nil, cannotStart(cmd, err)
	}
	go func() {
		defer close(l.ended)
		defer l.kill()
		l.err = cmd.Wait()
	}()
	return l, nil
}

// adopt makes a session end with the launcher: a dead host does not close its connection.
func (l *together) adopt(s *session) *session {
	s.said = &l.said
	go func() {
		<-l.ended
		s.cancel()
	}()
	return s
}

// close gives the launcher some time to end by itself, and then kills it.
func (l *together) close(patience time.Duration) {
	defer time.AfterFunc(patience, l.kill).Stop()
	<-l.ended
}

// door lets agents in.
type door struct {
	ticket ticket
	guests chan *session

	held   []io.Closer
	cancel context.CancelFunc
	serve  sync.WaitGroup
}

// openDoor listens on a port of the range. That is free again before the cluster chooses its own.
//
// Expected errors: *apierror.Error that says that no port is free.
func openDoor(ctx context.Context, addrs []netip.Addr, from Ports) (d *door, err error) {
	for _, i := range rand.Perm(from.clusters()) {
		d = &door{guests: make(chan *session)}
		if err = d.open(ctx, addrs, from.First+(i+1)*perCluster-1); err == nil {
			return d, nil
		}
		if d.close(); !errors.Is(err, syscall.EADDRINUSE) {
			return nil, err
		}
	}
	return nil, apierror.New(apierror.Refused, "ports %v of this host are in use; `ss -tulnp` tells by whom", from).WithExit(job.ExitNoNodes)
}

// open listens on a port that is the last of a cluster's.
func (d *door) open(ctx context.Context, addrs []netip.Addr, port int) error {
	ctx, d.cancel = context.WithCancel(ctx)
	if len(addrs) == 0 {
		return apierror.New(apierror.Refused, "this host has no IPv4 address at which others could reach it").WithExit(job.ExitConfig)
	}
	authority, err := trust.Found()
	if err != nil {
		return err
	}
	lc := net.ListenConfig{KeepAlive: noKeepAlive}
	for _, addr := range addrs {
		kept, err := lc.ListenPacket(ctx, "udp", at(addr, port)) // as portList.Kept
		if err != nil {
			return err
		}
		d.held = append(d.held, kept)
		l, err := lc.Listen(ctx, "tcp", at(addr, port))
		if err != nil {
			return err
		}
		d.held = append(d.held, l)
		own, err := authority.Admit("caller", addr)
		if err == nil {
			l, err = own.Listen(l)
		}
		if err != nil {
			return err
		}
		d.ticket.Caller = append(d.ticket.Caller, netip.AddrPortFrom(addr, uint16(port))) //nolint:gosec // a port
		d.serve.Go(func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				d.serve.Go(func() { d.admit(ctx, c) })
			}
		})
	}
	d.ticket.Identity, err = authority.Admit("agent", netip.IPv4Unspecified())
	return err
}

// admit passes a connection on when an agent has sent the name of its host.
func (d *door) admit(ctx context.Context, c net.Conn) {
	s := &session{in: requests{c}, out: bufio.NewReader(c), cancel: func() { _ = trust.Bare(c).Close() }}
	stop := context.AfterFunc(ctx, s.cancel)
	line, err := s.out.ReadBytes('\n')
	if s.heard = stop() && err == nil && json.Unmarshal(line, &s.host) == nil; s.heard {
		select {
		case d.guests <- s:
			return
		case <-ctx.Done():
		}
	}
	s.cancel()
}

func (d *door) close() {
	d.cancel()
	for _, c := range d.held {
		_ = c.Close()
	}
	d.serve.Wait()
}

// requests is the direction of a connection that leads to the agent.
type requests struct{ net.Conn }

// Close lets the agent read the end of its input.
func (r requests) Close() error {
	if c, ok := r.Conn.(*tls.Conn); ok {
		return c.CloseWrite()
	}
	return r.Conn.Close()
}

// dialCaller returns the connection of an agent that has a ticket, and gives up its standard output and error.
func dialCaller(ctx context.Context) (net.Conn, error) {
	var t ticket
	if err := json.Unmarshal([]byte(os.Getenv(ticketVariable)), &t); err != nil || t.Identity == nil {
		return nil, fmt.Errorf("%s is not set by lam: the launcher must pass on its environment", ticketVariable)
	}
	_ = os.Unsetenv(ticketVariable) // fails only for a malformed name
	c, err := t.dial(ctx)
	if err != nil {
		return nil, err
	}
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err == nil {
		err = errors.Join(unix.Dup3(int(null.Fd()), unix.Stdout, 0), unix.Dup3(int(null.Fd()), unix.Stderr, 0), null.Close())
	}
	if err == nil {
		err = json.NewEncoder(c).Encode(os.Getenv(nameVariable))
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// dial tries all addresses of the caller at once, as a firewall may drop the packets to some.
func (t ticket) dial(ctx context.Context) (first net.Conn, err error) {
	ctx, cancel := wait.WithTimeout(ctx, lookMax/2) // the caller is still there to show the error
	defer cancel()
	conns, errs := make([]net.Conn, len(t.Caller)), make([]error, len(t.Caller))
	var all sync.WaitGroup
	for i, to := range t.Caller {
		all.Go(func() {
			for {
				if conns[i], errs[i] = t.Identity.Dial(ctx, &net.Dialer{KeepAlive: noKeepAlive}, to.String(), "caller"); errs[i] == nil {
					cancel()
				}
				if !wait.Sleep(ctx, time.Second) {
					return
				}
			}
		})
	}
	all.Wait()
	for _, c := range conns {
		if first == nil {
			first = c
		} else if c != nil {
			_ = c.Close()
		}
	}
	if first == nil {
		return nil, fmt.Errorf("cannot reach the host of lam at %v: %w", t.Caller, errors.Join(errs...))
	}
	return first, nil
}

// exitStatus is that of a command for which Wait returned err.
func exitStatus(err error) int {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	return 0
}
