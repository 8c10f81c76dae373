package frames

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Socket is the name of two sockets: one in a daemon's directory, where switches ask for carriers,
// and one in a pod's directory, where its switch receives the carriers that other pods made.
const Socket = "net.sock"

// carrier names a connection by the pods at its ends. Their hardware addresses have
// the incarnations in them.
type carrier struct {
	Job   job.ID       `json:"job"`
	From  string       `json:"from"`
	To    string       `json:"to"`
	Maker job.PodIndex `json:"maker"`          // the pod of From, whose switch asks for it
	Taker job.PodIndex `json:"taker"`          // the pod of To
	Host  netip.Addr   `json:"host,omitzero"`  // of To
	Name  string       `json:"name,omitempty"` // of a direct connection, which bypasses the switches
}

// socket returns the socket in the taker's directory on which it receives the connection.
func (c carrier) socket() string {
	if c.Name != "" {
		return directSocket
	}
	return Socket
}

func (c carrier) maker() job.PodID { return job.PodID{Job: c.Job, Pod: c.Maker} }
func (c carrier) taker() job.PodID { return job.PodID{Job: c.Job, Pod: c.Taker} }

// answer to a carrier. The connection comes with it, or after it.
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
	if oobn > 0 {
		messages, err := unix.ParseSocketControlMessage(oob[:oobn])
		if err != nil {
			return -1, err
		}
		fds, err := unix.ParseUnixRights(&messages[0])
		if err != nil {
			return -1, err
		}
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
