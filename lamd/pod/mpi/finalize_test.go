package mpi

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// connection returns both ends of a new one, after the first has sent text.
func connection(t *testing.T, text string) (net.Conn, *os.File) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	formattest.Must(t, err)
	defer l.Close()
	peer, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	formattest.Must(t, err)
	own, err := l.Accept()
	formattest.Must(t, err)
	defer own.Close()
	file, err := own.(*net.TCPConn).File()
	_, sendErr := io.WriteString(peer, text)
	formattest.Must(t, err, sendErr)
	t.Cleanup(func() { _ = errors.Join(peer.Close(), file.Close()) })
	return peer, file
}

func TestHangInFinalizeUnderHydraEnds(t *testing.T) {
	t.Run("this kernel", checkHangEnds)
	t.Setenv(kernel.WithoutEnv, string(kernel.Pidfd))
	t.Run("without pidfd", checkHangEnds)
}

func checkHangEnds(t *testing.T) {
	const flush = flushRequest + "\x00\x00\x00\x00"
	sending, withData := connection(t, flush+"message")
	flushing, withFlush := connection(t, flush)
	pmi, launcher, err := os.Pipe()
	proxy := t.TempDir() + "/" + hydraProxy
	formattest.Must(t, err, os.Symlink("/bin/sh", proxy))
	cmd := exec.CommandContext(t.Context(), proxy, "-c", `PMI_FD=3 perl -e 'open F, "<&=3"; sysread F, $_, 1'; exit`)
	cmd.ExtraFiles = []*os.File{pmi, withData, withFlush}
	formattest.Must(t, cmd.Start(), pmi.Close())
	defer func() { formattest.Must(t, launcher.Close(), cmd.Wait()) }()

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		l := &Library{}
		idle := func(ctx context.Context, f func(context.Context) error) error { return f(ctx) }
		done <- l.WatchFinalize(ctx, func() map[int]job.Rank { return map[int]job.Rank{cmd.Process.Pid: 0} }, idle)
	}()
	formattest.Must(t, flushing.SetReadDeadline(time.Now().Add(time.Minute)))
	if _, err := flushing.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the rank that flushes reads %v", err)
	}
	stop()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	formattest.Must(t, sending.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
	if _, err := sending.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the rank that has sent a message reads %v", err)
	}
}
