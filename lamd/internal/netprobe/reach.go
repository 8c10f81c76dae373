package netprobe

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/wait"
)

// Timing of a try. A firewall that drops packets can only be detected by a timeout.
const (
	ReachMax = 2 * time.Second
	askEvery = 200 * time.Millisecond // datagrams may be lost
)

// Echo answers each datagram with the word, until c is closed.
func Echo(c net.PacketConn, word string) {
	buf := make([]byte, 64)
	for {
		_, from, err := c.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil {
			_, _ = c.WriteTo([]byte(word), from)
		}
	}
}

// errOther says that something else answers at a port.
var errOther = errors.New("another program answers there")

// Reach connects to an address and expects the word; with "" it only connects.
func Reach(ctx context.Context, network, address, word string) error {
	ctx, cancel := context.WithTimeout(ctx, ReachMax)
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

// Describe puts a failed try into words.
func Describe(err error) string {
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refused"
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded):
		return "no answer"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "no way there"
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		return "forbidden"
	}
	return err.Error()
}
