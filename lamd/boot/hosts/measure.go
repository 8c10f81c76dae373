package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// flood is how long a measurement sends, after an equally long warm-up for TCP.
const flood = 50 * time.Millisecond

// measure has every host send to the next one, all concurrently, and returns the lowest
// speed. Without an answer the speed is not known: nothing depends on it.
func (b *boot) measure(ctx context.Context) job.Speed {
	all := make([]job.Speed, len(b.hosts))
	if len(all) < 2 {
		return job.Speed{}
	}
	err := b.each(func(h *host) error {
		i := slices.Index(b.hosts, h)
		to := netip.AddrPortFrom(b.hosts[(i+1)%len(all)].addr, uint16(b.ports.TCP[0])) //nolint:gosec // a port
		return h.s.ask(ctx, doMeasure, to, &all[i])
	})
	if err != nil {
		return job.Speed{}
	}
	worst := all[0]
	for _, s := range all {
		worst = job.Speed{LatencyUS: max(worst.LatencyUS, s.LatencyUS), Mbits: min(worst.Mbits, s.Mbits)}
	}
	return worst
}

// measure sends to an agent that listens. It uses the kernel's statistics of the
// connection, which process scheduling does not affect.
func measure(ctx context.Context, to netip.AddrPort) (s job.Speed, err error) {
	ctx, cancel := context.WithTimeout(ctx, reachMax)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", to.String())
	if err != nil {
		return s, err
	}
	defer func() { _ = c.Close() }()
	var before, after *unix.TCPInfo
	if err := send(c, flood); err != nil {
		return s, err
	}
	start := time.Now()
	if before, err = tcpInfo(c); err == nil {
		err = send(c, flood)
	}
	if err == nil {
		after, err = tcpInfo(c)
	}
	if err != nil {
		return s, err
	}
	bits := 8 * (after.Bytes_acked - before.Bytes_acked)
	return job.Speed{LatencyUS: int(after.Min_rtt+1) / 2, Mbits: int(float64(bits) / 1e6 / time.Since(start).Seconds())}, nil
}

// send writes to a connection for a while.
func send(c net.Conn, long time.Duration) error {
	if err := c.SetWriteDeadline(time.Now().Add(long)); err != nil {
		return err
	}
	block := make([]byte, 256<<10)
	for {
		if _, err := c.Write(block); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return fmt.Errorf("measure: %w", err)
		}
	}
}

func tcpInfo(c net.Conn) (info *unix.TCPInfo, err error) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil, err
	}
	if e := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.SOL_TCP, unix.TCP_INFO) }); e != nil {
		return nil, e
	}
	return info, err
}
