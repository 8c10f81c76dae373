package ptrace

import (
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Door is where the borrowers of a Resident open their streams. It is a socket, of which they take a duplicate to pass a
// stream through. Without kernel.Pidfd it is a pipe, which they open in /proc. They write the address of a rendezvous
// and a key into it, and the Resident connects. Addresses are public, so the key comes first on that stream.
type Door struct {
	ours   int
	Number int // of the descriptor for borrowers
	pipe   bool
}

// keyLen is the length of a key, and of the name of a rendezvous.
const keyLen = 26

func newKey() string { return rand.Text()[:keyLen] }

// NewDoor returns a Door that lasts as long as the process.
func NewDoor(limit time.Duration) (*Door, error) {
	if !kernel.Pidfd.Available() {
		var ends [2]int
		err := unix.Pipe2(ends[:], unix.O_CLOEXEC)
		return &Door{ours: ends[0], Number: ends[1], pipe: true}, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	timeout := unix.NsecToTimeval(int64(limit))
	return &Door{ours: pair[0], Number: pair[1]}, unix.SetsockoptTimeval(pair[1], unix.SOL_SOCKET, unix.SO_SNDTIMEO, &timeout)
}

// Serve calls serve with the stream of each borrower, concurrently. It does not return.
func (d *Door) Serve(serve func(stream *os.File)) {
	var sys *kernel.Sys
	for {
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(d.ours), Events: unix.POLLIN}}, -1) //nolint:gosec // a descriptor
		if d.pipe {
			request := make([]byte, 2*keyLen)
			if n, _ := unix.Read(d.ours, request); n == len(request) {
				go answerDoor(string(request[:keyLen]), request[keyLen:], serve) // ends with the stream
			}
			continue
		}
		m, _, _ := sys.TakeMessage(d.ours, make([]byte, 1), 0) // after an error it has no descriptors
		for _, fd := range m.Rights {
			go serve(os.NewFile(uintptr(fd), "loan")) // likewise
		}
	}
}

// answerDoor connects to a borrower. After a failure that one gives up at its deadline.
func answerDoor(name string, key []byte, serve func(*os.File)) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return
	}
	err = unix.Connect(fd, &unix.SockaddrUnix{Name: "@" + name})
	stream, got := os.NewFile(uintptr(fd), "loan"), make([]byte, len(key))
	if err == nil && stream.SetDeadline(time.Now().Add(time.Minute)) == nil {
		_, _ = io.ReadFull(stream, got) // else it differs
	}
	if subtle.ConstantTimeCompare(got, key) != 1 || stream.SetDeadline(time.Time{}) != nil {
		_ = stream.Close() // nothing was written
		return
	}
	serve(stream)
}

// dialResident opens a stream to the Resident that runs on thread tid of process pid.
func dialResident(pid, tid int, limit time.Duration) (*os.File, error) {
	var sys *kernel.Sys
	var door unix.Stat_t
	number, ok := residentSocket(tid)
	if !ok {
		return nil, kernel.ErrGone
	}
	if unix.Stat(procfs.FDPath(pid, number), &door) == nil && door.Mode&unix.S_IFMT == unix.S_IFIFO {
		return dialByPipe(pid, number, limit)
	}
	sock, err := sys.DupFrom(pid, number)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(sock) }() // a duplicate
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(pair[1]) }() // the Resident has its copy
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Sendmsg(sock, []byte{0}, unix.UnixRights(pair[1]), nil, unix.MSG_NOSIGNAL) // the socket has a timeout
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(pair[0]))
	}
	return os.NewFile(uintptr(pair[0]), "loan"), nil
}

func dialByPipe(pid, number int, limit time.Duration) (*os.File, error) {
	key := newKey()
	fd, err := Meet(pid, limit, func(name string) error {
		door, err := unix.Open(procfs.FDPath(pid, number), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		_, err = unix.Write(door, []byte(name+key))
		return errors.Join(err, unix.Close(door))
	})
	if err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, []byte(key)); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "loan"), nil
}

// Meet returns a unix connection with process pid, which does not block. invite has to make that process connect to an
// abstract name.
//
// Expected errors: those of invite; kernel.ErrTimeout; kernel.ErrGone; EMFILE.
func Meet(pid int, limit time.Duration, invite func(name string) error) (int, error) {
	r, err := newRendezvous()
	if err != nil {
		return -1, err
	}
	defer r.close()
	if err := invite(r.name); err != nil {
		return -1, err
	}
	return r.accept(pid, limit)
}

// rendezvous is a listening socket with a new abstract name, for one process in our network namespace.
type rendezvous struct {
	fd   int
	name string
}

func newRendezvous() (*rendezvous, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	r := &rendezvous{fd: fd, name: newKey()}
	if err = errors.Join(unix.Bind(fd, &unix.SockaddrUnix{Name: "@" + r.name}), unix.Listen(fd, unix.SOMAXCONN)); err != nil {
		r.close()
		return nil, fmt.Errorf("listen: %w", err)
	}
	return r, nil
}

func (r *rendezvous) close() { _ = unix.Close(r.fd) } // nothing is buffered

// accept returns the connection of process pid, which does not block. Those of others are dropped unread, and count
// against limit.
//
// Expected errors: kernel.ErrTimeout; kernel.ErrGone; EMFILE.
func (r *rendezvous) accept(pid int, limit time.Duration) (int, error) {
	var sys *kernel.Sys
	for limit >= 0 {
		fd, _, err := unix.Accept4(r.fd, unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK)
		switch {
		case err == nil:
			if peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil && int(peer.Pid) == pid {
				return fd, nil
			}
			_ = unix.Close(fd) // nothing was written
			limit -= time.Millisecond
		case !errors.Is(err, unix.EAGAIN):
			return -1, fmt.Errorf("accept: %w", err)
		default:
			if ready, _ := sys.Poll(r.fd, unix.POLLIN, int(lookEvery.Milliseconds())); ready == 0 && Ended(pid) {
				return -1, kernel.ErrGone
			}
			limit -= lookEvery // counted in slices, so a suspension of the job takes nothing
		}
	}
	return -1, kernel.ErrTimeout
}
