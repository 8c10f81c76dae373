package gate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Start starts a gate in the caller's network namespace, as the caller's user, and returns
// the socket for Open. The gate ends when every copy of that socket is closed. program is
// lamd. The gate's messages go to log.
//
// Expected errors: those of fork(2) and exec(2).
func Start(ctx context.Context, program string, log *os.File) (*os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("gate: %w", err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "gate"), os.NewFile(uintptr(pair[1]), "orders")
	defer func() { _ = theirs.Close() }() // the gate has its copy
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program, Command)
	cmd.Dir, cmd.Env = "/", kernel.PassWithout("HOME=/")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.ExtraFiles = []*os.File{theirs} // orderFD
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("gate: %w", err), ours.Close())
	}
	return ours, cmd.Process.Release()
}

// Open opens the way out of the pod whose network namespace the caller is in, through the gate at
// the other end of a socket of Start. link comes from MakeWayOut; the gate takes
// ownership, and the link disappears when the gate ends. self is the address of the pod.
//
// Precondition: the pod's link and loopback are up; the caller is root in the user
// namespace that owns the network.
//
// Expected errors: those of the kernel.
func Open(gate, link *os.File, self netip.Addr) error {
	return openFor(gate, link, self, "/etc/resolv.conf")
}

func openFor(gate, link *os.File, self netip.Addr, names string) error {
	files := []*os.File{link}
	defer func() {
		for _, f := range files {
			_ = f.Close() // the gate has copies
		}
	}()
	add := func(s interface {
		io.Closer
		File() (*os.File, error)
	}, err error,
	) error {
		if err != nil {
			return err
		}
		f, err := s.File()
		if err == nil {
			files = append(files, f)
		}
		return errors.Join(err, s.Close())
	}
	door := net.TCPAddrFromAddrPort(netip.AddrPortFrom(self, doorPort))
	if err := add(net.ListenTCP("tcp4", door)); err != nil {
		return fmt.Errorf("gate: %w", err)
	}
	conf, err := os.Open(names)
	if err == nil {
		for _, a := range resolvers(conf) {
			at := netip.AddrPortFrom(a, namesPort)
			if err := add(net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))); err != nil {
				return fmt.Errorf("gate: %w", err)
			}
			if err := add(net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(at))); err != nil {
				return fmt.Errorf("gate: %w", err)
			}
		}
		_ = conf.Close() // read only
	}
	return send(gate, files)
}

// send gives the gate the files of a pod.
func send(gate *os.File, files []*os.File) error {
	fds := make([]int, len(files))
	for i, f := range files {
		fds[i] = int(f.Fd())
	}
	if _, err := kernel.New(nil).GiveMessage(int(gate.Fd()), []byte{0}, fds, nil); err != nil {
		return fmt.Errorf("gate: %w", err)
	}
	return nil
}

// maxFiles bounds the files of a pod: its link, the door, and two for each name server.
const maxFiles = 2 + 2*maxServers

// receive returns the files that send gave.
//
// Expected errors: io.EOF when all senders have closed the socket.
func receive(from *net.UnixConn) ([]*os.File, error) {
	oob := make([]byte, unix.CmsgSpace(4*maxFiles))
	n, oobn, _, _, err := from.ReadMsgUnix(make([]byte, 1), oob)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, io.EOF
	}
	var files []*os.File
	for _, fd := range kernel.ParseRights(oob[:oobn]) {
		unix.CloseOnExec(fd)
		if err := unix.SetNonblock(fd, true); err != nil { // for Go's poller
			return nil, err
		}
		files = append(files, os.NewFile(uintptr(fd), "of the pod")) //nolint:gosec // a descriptor
	}
	if len(files) < 2 {
		return nil, fmt.Errorf("%d files, want a link and a door", len(files))
	}
	return files, nil
}
