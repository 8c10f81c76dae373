package hosts

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Timing of a try. A firewall that drops packets can only be detected by a timeout.
const (
	reachMax = 2 * time.Second
	askEvery = 200 * time.Millisecond // datagrams may be lost
)

// reachTries is how often each network is tried. A try asks all hosts first, and so waits for the end of an outage.
const reachTries = 3

// ports holds the ports of a daemon that has not started yet. A peer that connects, or
// sends anything, gets the word of this boot as the answer.
type ports struct {
	word  string
	tcp   []net.Listener
	udp   []net.PacketConn
	kept  net.PacketConn // portList.Kept; nil for none
	serve sync.WaitGroup
}

// listen takes the ports at the host's address.
//
// Expected errors: *apierror.Error that names a port in use.
func listen(ctx context.Context, o listenOrder) (*ports, error) {
	p := &ports{word: o.Word}
	var lc net.ListenConfig
	if port := o.Ports.Kept; port != 0 { // first: its holder may be about to start a daemon on the other ports
		var err error
		if p.kept, err = lc.ListenPacket(ctx, "udp", at(o.Addr, port)); err != nil {
			return nil, taken("UDP", o.Addr, port, err)
		}
	}
	for _, port := range o.Ports.TCP {
		l, err := lc.Listen(ctx, "tcp", at(o.Addr, port))
		if err != nil {
			p.close()
			return nil, taken("TCP", o.Addr, port, err)
		}
		p.tcp = append(p.tcp, l)
	}
	for _, port := range o.Ports.UDP {
		c, err := lc.ListenPacket(ctx, "udp", at(o.Addr, port))
		if err != nil {
			p.close()
			return nil, taken("UDP", o.Addr, port, err)
		}
		p.udp = append(p.udp, c)
	}
	for _, l := range p.tcp {
		p.serve.Go(func() { p.accept(l) })
	}
	for _, c := range p.udp {
		p.serve.Go(func() { p.echo(c) })
	}
	return p, nil
}

func at(a netip.Addr, port int) string { return netip.AddrPortFrom(a, uint16(port)).String() }

func taken(kind string, a netip.Addr, port int, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return apierror.New(apierror.Busy, "%s port %d of %v is in use, perhaps by another cluster: `ss -%slnp` tells by whom, `lam halt` ends a cluster",
			kind, port, a, strings.ToLower(kind[:1])).WithExit(job.ExitConfig)
	}
	return apierror.New(apierror.Refused, "%s port %d of %v: %w", kind, port, a, err).WithExit(job.ExitConfig)
}

func (p *ports) accept(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		p.serve.Go(func() {
			defer func() { _ = c.Close() }()
			_ = c.SetDeadline(time.Now().Add(reachMax))
			_, _ = io.WriteString(c, p.word)
			_, _ = io.Copy(io.Discard, c) // of a measurement
		})
	}
}

func (p *ports) echo(c net.PacketConn) {
	buf := make([]byte, 64)
	for {
		_, from, err := c.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil {
			_, _ = c.WriteTo([]byte(p.word), from)
		}
	}
}

// close gives the ports back; a nil p has none.
func (p *ports) close() {
	if p == nil {
		return
	}
	p.handOver()
	if p.kept != nil {
		_ = p.kept.Close()
	}
}

// handOver frees the ports for the daemon.
func (p *ports) handOver() {
	for _, l := range p.tcp {
		_ = l.Close()
	}
	for _, c := range p.udp {
		_ = c.Close()
	}
	p.serve.Wait()
}

// triesAtOnce bounds the connections that one agent opens at a time.
const triesAtOnce = 64

// reach tries all ports of the others, and lists those that do not answer.
func reach(ctx context.Context, o reachOrder) []unreached {
	type try struct {
		to      local.Node
		network string
		port    int
		word    string
	}
	var all []try
	for _, n := range o.Others {
		for _, port := range o.Ports.TCP {
			all = append(all, try{n, "tcp", port, o.Word})
		}
		for _, port := range o.Ports.UDP {
			all = append(all, try{n, "udp", port, o.Word})
		}
	}
	for _, n := range o.Daemons {
		for _, port := range o.Ports.TCP {
			all = append(all, try{n, "tcp", port, ""})
		}
	}
	errs := make([]error, len(all))
	nodeapi.AtMost(triesAtOnce, len(all), func(i int) {
		errs[i] = hear(ctx, all[i].network, at(all[i].to.Addr, all[i].port), all[i].word)
	})
	var out []unreached
	for i, t := range all {
		if errs[i] != nil {
			out = append(out, unreached{Node: t.to.Node, Port: t.network + " " + strconv.Itoa(t.port), Why: why(errs[i])})
		}
	}
	return out
}

// errOther says that something else answers at a port.
var errOther = errors.New("another program answers there")

// hear connects to an address and expects the word; with "" it only connects.
func hear(ctx context.Context, network, address, word string) error {
	ctx, cancel := context.WithTimeout(ctx, reachMax)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	end, _ := ctx.Deadline()
	got := make([]byte, len(word))
	for {
		deadline := end
		if network == "udp" {
			if _, err := io.WriteString(c, "?"); err != nil && !errors.Is(err, syscall.ECONNREFUSED) {
				return err
			}
			deadline = time.Now().Add(askEvery)
		}
		_ = c.SetReadDeadline(deadline)
		_, err := io.ReadFull(c, got)
		switch {
		case err == nil && string(got) == word:
			return nil
		case err == nil:
			return errOther
		case network != "udp" || ctx.Err() != nil:
			return err
		case errors.Is(err, syscall.ECONNREFUSED): // at once
			wait.Sleep(ctx, askEvery)
		}
	}
}

// why puts a failed try into words.
func why(err error) string {
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refused"
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded):
		return "no answer"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "no way there"
	}
	return err.Error()
}
