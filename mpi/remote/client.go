package remote

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
)

var errLost = errors.New("connection lost")

// Run runs a command on another host and returns its exit status.
//
// Expected errors: those of finding and reaching the host, for example one that is not
// in the job.
func Run(ctx context.Context, r Request, stdin io.Reader, stdout, stderr io.Writer) (int, error) {
	conn, err := dial(ctx, r.Host)
	if err != nil {
		return 0, err
	}
	return r.runOver(conn, stdin, stdout, stderr)
}

// runOver is Run on a connection to a keeper, which it closes.
func (r Request) runOver(conn net.Conn, stdin io.Reader, stdout, stderr io.Writer) (int, error) {
	defer func() { _ = conn.Close() }() // all has been read
	w := &frameWriter{to: conn}
	if err := w.write(frameRun, []byte(r.Command)); err != nil {
		return 0, fmt.Errorf("%s: %w", r.Host, err)
	}
	go func() { // ends with the process when nobody reads the input any more
		if !r.NoInput {
			_, _ = io.Copy(w.as(frameIn), stdin) // the command sees an end
		}
		_ = w.write(frameIn, nil) // likewise
	}()
	from := bufio.NewReader(conn)
	for {
		k, b, err := readFrame(from)
		if err != nil {
			return 0, fmt.Errorf("%s: %w: %w", r.Host, errLost, err)
		}
		switch k {
		case frameOut:
			_, err = stdout.Write(b)
		case frameErr:
			_, err = stderr.Write(b)
		case frameExit:
			if len(b) != 1 {
				return 0, fmt.Errorf("%s: malformed exit status", r.Host)
			}
			return int(b[0]), nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// patience bounds the wait for a keeper that does not listen yet: the pods of a job
// start side by side.
const patience = time.Minute

// dial connects to the keeper of a host.
func dial(ctx context.Context, host string) (net.Conn, error) {
	known, err := hosts()
	if err != nil {
		return nil, fmt.Errorf("hosts of the job: %w", err)
	}
	name := jobHost(known, host)
	if name == "" {
		return nil, fmt.Errorf("%q is no host of this job; they are %s", host, strings.Join(slices.Sorted(maps.Values(known)), " "))
	}
	d := &net.Dialer{KeepAlive: -1} // the other end may be away for as long as a recovery takes
	d.SetMultipathTCP(false)        // checkpoints do not support MPTCP
	for end := time.Now().Add(patience); ; {
		conn, err := d.DialContext(ctx, "tcp4", net.JoinHostPort(name, strconv.Itoa(Port)))
		if err == nil {
			return conn, nil
		}
		if !errors.Is(err, syscall.ECONNREFUSED) || time.Now().After(end) {
			return nil, fmt.Errorf("reach %s: %w", host, err)
		}
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}
