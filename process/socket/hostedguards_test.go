package socket

import (
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/test/formattest"
)

// startOwner starts a process with n guarded sockets, and returns their inodes.
func startOwner(t *testing.T, g *guardSet, n int) (cmd *exec.Cmd, inodes []uint64) {
	cmd = exec.CommandContext(t.Context(), "sleep", "600")
	for range n {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		formattest.Must(t, err)
		inode, err := g.add(fd)
		formattest.Must(t, err)
		inodes, cmd.ExtraFiles = append(inodes, inode), append(cmd.ExtraFiles, os.NewFile(uintptr(fd), "socket"))
	}
	formattest.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	for _, f := range cmd.ExtraFiles {
		formattest.Must(t, f.Close())
	}
	return cmd, inodes
}

// There are more guards than open files are allowed. A guard hides the close of its socket until it is dropped, and is
// listed also if the descriptor is used again.
func TestHostedGuards(t *testing.T) {
	var limit unix.Rlimit
	formattest.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	formattest.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 1024, Max: limit.Max}))
	defer func() { formattest.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)) }()
	sys, pids := kernel.New(nil), []int{}
	g := &guardSet{processes: func() []int { return pids }, wanted: func(int) bool { return true }, store: fdstore.New(sys)}
	defer func() { formattest.Must(t, g.dropAll()) }()
	var last *exec.Cmd
	var want []uint64
	for range 20 {
		last, want = startOwner(t, g, 150)
		pids = append(pids, last.Process.Pid)
	}
	ends, err := sys.SocketPair(unix.SOCK_STREAM)
	formattest.Must(t, err)
	defer unix.Close(ends[1]) //nolint:errcheck // the test is over
	inode, err := g.add(ends[0])
	formattest.Must(t, err)
	shell := exec.CommandContext(t.Context(), "bash", "-c", "read -r <&3; exec 3</dev/null; kill -STOP $$")
	shell.ExtraFiles = []*os.File{os.NewFile(uintptr(ends[0]), "socket")}
	formattest.Must(t, shell.Start(), shell.ExtraFiles[0].Close())
	t.Cleanup(func() { _ = shell.Wait() })
	pids = append(pids, shell.Process.Pid)
	time.Sleep(handOver)
	if closed := g.listClosed(); len(closed) > 0 {
		t.Fatalf("%d open sockets count as closed", len(closed))
	}

	formattest.Must(t, last.Process.Kill())
	_ = last.Wait()
	if closed := g.listClosed(); !slices.Equal(slices.Sorted(slices.Values(closed)), slices.Sorted(slices.Values(want))) {
		t.Fatalf("%d sockets count as closed, want the %d of the killed process", len(closed), len(want))
	}
	_, err = unix.Write(ends[1], []byte("\n"))
	formattest.Must(t, err, g.drop(want), unix.Waitid(unix.P_PID, shell.Process.Pid, nil, unix.WSTOPPED, nil))
	for range pids {
		g.listClosed()
	}
	closed := g.listClosed()
	before, _ := sys.Poll(ends[1], unix.POLLIN, 0)
	formattest.Must(t, g.drop(closed))
	if after, _ := sys.Poll(ends[1], unix.POLLIN, 60000); !slices.Equal(closed, []uint64{inode}) || before != 0 || after == 0 {
		t.Errorf("closed: %v, want %d; the peer polls %#x with the guard and %#x without", closed, inode, before, after)
	}
}
