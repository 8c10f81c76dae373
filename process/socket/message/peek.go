package message

import (
	"bytes"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Bounds of what is read from one socket: the longest message, and how many.
const (
	maxMessage  = 256 << 10
	maxMessages = 1 << 16
)

// ErrCredentials says that messages carry what cannot be sent again.
var ErrCredentials = errors.New("messages with credentials are not supported")

// Queue holds unread messages. A stream is split into messages where descriptors
// came with its bytes.
type Queue struct {
	Messages [][]byte
	From     []unix.Sockaddr // of datagrams; nil without a name
	Rights   map[int][]int   // by message: descriptors, which are the caller's to close
}

// Peek copies the unread messages of a socket of the given type. The peek offset
// moves over messages, and is put back. With strict, messages that carry anything
// but descriptors are refused.
//
// Expected errors: ErrCredentials; kernel errors with EMFILE.
// Source: unix(7), udp(7), SO_PEEK_OFF.
func Peek(sys *kernel.Sys, fd, typ int, strict bool) (q Queue, err error) {
	q.Rights = map[int][]int{}
	old, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF)
	if err != nil {
		return q, fmt.Errorf("peek offset: %w", err)
	}
	if err := sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, 0); err != nil {
		return q, fmt.Errorf("peek offset: %w", err)
	}
	defer func() {
		back := func() error { return sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, old) }
		if again := back(); again != nil {
			err = errors.Join(err, back())
		}
		if err != nil {
			closeAll(sys, q.Rights)
		}
	}()
	buf := make([]byte, maxMessage)
	at := 0 // offset of the next message of a stream
	for len(q.Messages) < maxMessages {
		m, ok, err := sys.TakeMessage(fd, buf, unix.MSG_PEEK)
		switch {
		case err != nil:
			return q, fmt.Errorf("peek: %w", err)
		case !ok, len(m.Data) == 0 && typ != unix.SOCK_DGRAM:
			return q, nil
		}
		if len(m.Rights) > 0 {
			q.Rights[len(q.Messages)] = m.Rights
		}
		switch {
		case m.Dropped && strict:
			return q, ErrCredentials
		case m.Cut:
			return q, fmt.Errorf("a message of more than %d bytes is not supported", maxMessage)
		case typ == unix.SOCK_STREAM:
			at, err = q.addStream(sys, fd, at, m)
			if err != nil {
				return q, err
			}
		default:
			q.Messages = append(q.Messages, bytes.Clone(m.Data))
			if typ == unix.SOCK_DGRAM {
				q.From = append(q.From, m.From)
			}
		}
	}
	return q, fmt.Errorf("more than %d messages are not supported", maxMessages)
}

// addStream adds m, which was read from a stream at offset at. A read that
// returns descriptors may begin with bytes that were sent before them: those
// become a message of their own.
func (q *Queue) addStream(sys *kernel.Sys, fd, at int, m kernel.Message) (int, error) {
	n := len(q.Messages)
	if len(m.Rights) == 0 {
		if n > 0 && len(q.Rights[n-1]) == 0 {
			q.Messages[n-1] = append(q.Messages[n-1], m.Data...)
		} else {
			q.Messages = append(q.Messages, bytes.Clone(m.Data))
		}
		return at + len(m.Data), nil
	}
	if err := sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, at); err != nil {
		return at, err
	}
	low, err := sys.PeekBelow(fd, len(m.Data)-1)
	if err != nil {
		return at, err
	}
	if low > 0 {
		q.Messages = append(q.Messages, bytes.Clone(m.Data[:low]))
		q.Rights[n+1] = q.Rights[n]
		delete(q.Rights, n)
	}
	q.Messages = append(q.Messages, bytes.Clone(m.Data[low:]))
	at += len(m.Data)
	return at, sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, at)
}

func closeAll(sys *kernel.Sys, rights map[int][]int) {
	for i, list := range rights {
		for _, fd := range list {
			_ = sys.Close(fd) // a duplicate
		}
		delete(rights, i)
	}
}

// drain takes all messages out.
func drain(sys *kernel.Sys, fd, typ int) error {
	buf := make([]byte, maxMessage)
	for {
		m, ok, err := sys.TakeMessage(fd, buf, 0)
		for _, r := range m.Rights {
			err = errors.Join(err, sys.Close(r))
		}
		if err != nil {
			return fmt.Errorf("drain: %w", err)
		}
		if !ok || len(m.Data) == 0 && typ != unix.SOCK_DGRAM {
			return nil
		}
	}
}

// unixName returns the name of a unix address as an image has it.
func unixName(sa unix.Sockaddr) []byte {
	a, ok := sa.(*unix.SockaddrUnix)
	if !ok || a.Name == "" || a.Name == "@" { // the latter is how an address without a name shows
		return nil
	}
	if a.Name[0] == '@' {
		return append([]byte{0}, a.Name[1:]...)
	}
	return []byte(a.Name)
}

// address is the inverse of unixName.
func address(name []byte) unix.Sockaddr { return &unix.SockaddrUnix{Name: string(name)} }

// options returns the handle through which the options of a socket are read and
// set.
func options(sys *kernel.Sys, fd, family int) sockopt.Socket {
	kind := sockopt.UDP
	if family == unix.AF_UNIX {
		kind = sockopt.Unix
	}
	return sockopt.Socket{Sys: sys, FD: fd, Kind: kind, Family: family}
}

// Names returns the senders' names, one per message, or nil when none had one.
func (q *Queue) Names() [][]byte {
	out, any := make([][]byte, len(q.From)), false
	for i, sa := range q.From {
		out[i] = unixName(sa)
		any = any || len(out[i]) > 0
	}
	if !any {
		return nil
	}
	return out
}

// Passed lists the descriptors that came with messages, by the number of their
// description, which describe returns.
func (q *Queue) Passed(describe func(fd int) (desc int, err error)) ([]image.Passed, error) {
	var out []image.Passed
	for i := range q.Messages {
		if len(q.Rights[i]) == 0 {
			continue
		}
		p := image.Passed{Message: i}
		for _, fd := range q.Rights[i] {
			id, err := describe(fd)
			if err != nil {
				return nil, err
			}
			p.Descs = append(p.Descs, id)
		}
		out = append(out, p)
	}
	return out, nil
}
