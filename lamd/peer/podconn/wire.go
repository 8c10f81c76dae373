package podconn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// Socket is the name of the socket in a daemon's directory where supervisors ask for connections.
const Socket = "net.sock"

// header names a connection by the builds of the pods at its ends.
type header struct {
	Job     job.ID       `json:"job"`
	From    string       `json:"from"`
	To      string       `json:"to"`
	Maker   job.PodIndex `json:"maker"`             // the pod of From, which asks for it
	Taker   job.PodIndex `json:"taker"`             // the pod of To
	Host    netip.Addr   `json:"host,omitzero"`     // of To
	Name    string       `json:"name,omitempty"`    // under which supervisors want it
	Program *Program     `json:"program,omitempty"` // in place of Name
}

// Program describes a connection that a program has made to the daemon of another pod.
type Program struct {
	From   netip.AddrPort `json:"from"` // virtual
	To     netip.AddrPort `json:"to"`   // likewise
	Secret string         `json:"secret"`
}

// programMark precedes the header of such a connection. No record of TLS begins with it.
const programMark = 0

func (c header) maker() job.PodID { return job.PodID{Job: c.Job, Pod: c.Maker} }
func (c header) taker() job.PodID { return job.PodID{Job: c.Job, Pod: c.Taker} }

// answer to a connection. The connection comes with it, or after it.
type answer struct {
	Error string `json:"error,omitempty"`
}

func answerOf(err error) answer {
	if err == nil {
		return answer{}
	}
	return answer{Error: err.Error()}
}

func (a answer) err() error {
	if a.Error == "" {
		return nil
	}
	return errors.New(a.Error)
}

// maxMessage bounds a message with one of the types above, in bytes.
const maxMessage = 4096

// say sends v as one packet, with a copy of descriptor fd unless that is negative.
func say(c *net.UnixConn, v any, fd int) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var rights []byte
	if fd >= 0 {
		rights = unix.UnixRights(fd)
	}
	_, _, err = c.WriteMsgUnix(b, rights, nil)
	return err
}

// hear receives a packet of say; fd is -1 when none came with it, otherwise the caller must
// close it.
func hear(c *net.UnixConn, v any) (fd int, err error) {
	b, oob := make([]byte, maxMessage), make([]byte, unix.CmsgSpace(4))
	n, oobn, _, _, err := c.ReadMsgUnix(b, oob)
	if err != nil {
		return -1, err
	}
	if n == 0 {
		return -1, net.ErrClosed
	}
	fd = -1
	if fds := kernel.ParseRights(oob[:oobn]); len(fds) > 0 {
		fd = fds[0] // there is room for one
	}
	if err := json.Unmarshal(b[:n], v); err != nil {
		if fd >= 0 {
			_ = unix.Close(fd)
		}
		return -1, fmt.Errorf("malformed message: %w", err)
	}
	return fd, nil
}

// ask has the daemon at a socket make a connection.
func ask(ctx context.Context, lamd string, want header) (fd int, err error) {
	ctx, cancel := context.WithTimeout(ctx, making)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unixpacket", lamd)
	if err != nil {
		return -1, err
	}
	defer func() { _ = conn.Close() }() // the exchange is complete
	defer interrupt(ctx, conn)()
	c := conn.(*net.UnixConn) //nolint:forcetypeassert // by the name of the network
	if err := say(c, want, -1); err != nil {
		return -1, err
	}
	var got answer
	fd, err = hear(c, &got)
	if err == nil && fd < 0 {
		err = got.err()
	}
	if err == nil && fd < 0 {
		err = errors.New("no connection came")
	}
	return fd, err
}

// receive takes a connection that the daemon offers, unless it is refused.
func receive(c *net.UnixConn, refuse func(header) error) (want header, fd int, err error) {
	if _, err := hear(c, &want); err != nil {
		return want, -1, err
	}
	err = refuse(want)
	if err := errors.Join(err, say(c, answerOf(err), -1)); err != nil {
		return want, -1, err
	}
	if fd, err = hear(c, &header{}); err != nil || fd < 0 {
		return want, -1, errors.Join(errors.New("no connection came"), err)
	}
	return want, fd, nil
}
