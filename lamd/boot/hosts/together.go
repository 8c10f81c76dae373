package hosts

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// The agents that Options.LaunchAll starts get an argument and a variable, and connect back to the caller. They do
// not talk through the launcher: srun kills a step on all nodes when its connection to one of them breaks, whatever
// its options say. It drops that connection without harm once the task has closed its output. Those of Options.StartOn
// get the file of the ticket and the name of their host as two more arguments.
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

// starter is a command that runs the agent of one host, or those of all.
type starter struct {
	host  string // "" for all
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
	ended, remove, err := b.startAgents(ctx, d.ticket)
	defer remove()
	if err != nil {
		return err
	}
	missing := map[string]*host{}
	for _, h := range b.hosts {
		missing[h.entry.Host] = h
	}
	for len(missing) > 0 {
		var why string
		var culprit *starter
		select {
		case s := <-d.guests:
			if h := missing[s.host]; h != nil {
				delete(missing, s.host)
				h.s = b.starterOf(s.host).adopt(s)
				b.advance()
			} else {
				s.cancel()
			}
			continue
		case culprit = <-ended:
			why = fmt.Sprintf("its launcher has ended with status %d", exitStatus(culprit.err))
			if culprit.host != "" {
				missing = map[string]*host{culprit.host: nil}
			}
		case <-ctx.Done():
			why, culprit = "none has connected in time", b.starterOf(slices.Min(slices.Collect(maps.Keys(missing))))
		}
		return apierror.New(apierror.Unavailable, "no agent on %s: %s%s; these hosts must be up, have %s, and reach TCP ports %v of this one",
			job.NodeList(b.names(func(h *host) bool { _, is := missing[h.entry.Host]; return is })), why, culprit.said.suffix(), b.o.Lamd, b.o.Ports.usual()).WithExit(job.ExitNoNodes)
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

// startAgents sets b.starters, each of which is sent to ended when it ends. remove removes the file of the ticket.
func (b *boot) startAgents(ctx context.Context, t ticket) (_ <-chan *starter, remove func(), _ error) {
	agent, ended := []string{b.o.Lamd, "agent", connectBack}, make(chan *starter, len(b.hosts))
	text, err := json.Marshal(t)
	if err != nil {
		return nil, func() {}, fmt.Errorf("encode ticket: %w", err)
	}
	if b.o.StartOn == nil {
		return ended, func() {}, b.launch(ctx, "", slices.Concat(b.o.LaunchAll, agent), ended, ticketVariable+"="+string(text))
	}
	f, err := os.CreateTemp(b.o.SharedDir, ".ticket-")
	if err != nil {
		return nil, func() {}, fmt.Errorf("store the ticket of the agents: %w", err)
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Close())
	for _, h := range b.hosts {
		if name := h.entry.Host; err == nil {
			err = b.launch(ctx, name, b.o.StartOn(name, append(slices.Clone(agent), f.Name(), name)), ended)
		}
	}
	return ended, func() { _ = os.Remove(f.Name()) }, err // the ticket is void once the door is closed
}

// launch adds a starter with more variables.
func (b *boot) launch(ctx context.Context, host string, line []string, ended chan<- *starter, env ...string) error {
	l := &starter{host: host, ended: make(chan struct{})}
	ctx, l.kill = context.WithCancel(context.WithoutCancel(ctx)) // its end has to be orderly
	cmd := launcherCommand(ctx, line, &l.said)
	cmd.Stdout = &l.said
	cmd.Env = append(os.Environ(), env...)
	if err := cmd.Start(); err != nil {
		l.kill()
		return cannotStart(cmd, err)
	}
	b.starters = append(b.starters, l)
	go func() {
		defer close(l.ended)
		defer l.kill()
		l.err = cmd.Wait()
		ended <- l
	}()
	return nil
}

func (b *boot) starterOf(host string) *starter {
	return b.starters[slices.IndexFunc(b.starters, func(l *starter) bool { return l.host == "" || l.host == host })]
}

// adopt makes a session end with the launcher: a dead host does not close its connection.
func (l *starter) adopt(s *session) *session {
	s.said = &l.said
	go func() {
		<-l.ended
		s.cancel()
	}()
	return s
}

// close gives the launcher some time to end by itself, and then kills it.
func (l *starter) close(patience time.Duration) {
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
	for _, first := range append(from.firsts(), overflowFirsts()...) {
		d = &door{guests: make(chan *session)}
		if err = d.open(ctx, addrs, first+perCluster-1); err == nil {
			return d, nil
		}
		if d.close(); !errors.Is(err, syscall.EADDRINUSE) {
			return nil, err
		}
	}
	return nil, apierror.New(apierror.Unavailable, "ports %v of this host are in use; `ss -tulnp` tells by whom", from).WithExit(job.ExitNoNodes)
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
// args follow connectBack.
func dialCaller(ctx context.Context, args []string) (_ net.Conn, err error) {
	text, name := []byte(os.Getenv(ticketVariable)), os.Getenv(nameVariable)
	if len(args) == 2 {
		if text, err = statefile.Read(args[0], statefile.Small); err != nil {
			return nil, fmt.Errorf("%w: all hosts of the job must see the directory of its checkpoints (--lam-dir)", err)
		}
		name = args[1]
	}
	var t ticket
	if err := json.Unmarshal(text, &t); err != nil || t.Identity == nil {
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
		err = json.NewEncoder(c).Encode(name)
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
