package pid1

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	maxPacket = 16 << 10 // bytes of a message
	maxFDs    = 64       // descriptors beside it (SCM_MAX_FD is 253)
	maxFile   = 1 << 30  // bytes of a memory file; the identities of a million files take 150 MB
)

// op is what is asked of init.
type op string

const (
	opStart  op = "start"  // memory file with a Spec, then its descriptors 0, 1, 2, ...
	opSignal op = "signal" // send Signal to every process of the namespace but init
	opClocks op = "clocks" // what is started from now on has a time namespace with Offsets
	opTmpfs  op = "tmpfs"  // the answer is the root of a new one
	opPIDs   op = "pids"   // the answer has the PIDs
	opAlarm  op = "alarm"  // a timerfd: whenever it goes off, every process but init is stopped
	opAsk    op = "ask"    // memory file with a question for the Handler; the answer is a memory file, too

	opStop    op = "stop"     // the answer is a memory file with a Stop
	opEndStop op = "end-stop" // the processes have been continued since the Stop with Serial
)

// request is a message to init.
type request struct {
	ID      uint64 `json:"id"`
	Op      op     `json:"op"`
	Signal  int    `json:"signal,omitempty"`
	Offsets string `json:"offsets,omitempty"`
	Serial  uint64 `json:"serial,omitempty"`
}

// message is a message from init: an answer, or a notification (ID 0).
type message struct {
	ID     uint64 `json:"id"`
	Ready  bool   `json:"ready,omitempty"` // ID 0: the namespaces are complete
	PID    int    `json:"pid,omitempty"`   // started, or ended
	Exit   bool   `json:"exit,omitempty"`  // ID 0: PID ended with Status
	Status uint32 `json:"status,omitempty"`
	Error  string `json:"error,omitempty"` // with ID 0: why init gives up
	Errno  int    `json:"errno,omitempty"`
	Ended  bool   `json:"ended,omitempty"` // for opEndStop

	PIDs procfs.PIDs `json:"pids,omitzero"`
}

// ErrGone says that the other end of the socketpair is closed.
var ErrGone = errors.New("the other end is gone")

// send sends one message with descriptors.
func send(sock int, v any, fds ...int) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	if len(b) > maxPacket {
		return fmt.Errorf("message of %d bytes is too long", len(b))
	}
	var oob []byte
	if len(fds) > 0 {
		oob = unix.UnixRights(fds...)
	}
	for {
		if err := unix.Sendmsg(sock, b, oob, nil, unix.MSG_NOSIGNAL); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// receive receives one message; the descriptors are the caller's and have
// close-on-exec set.
//
// Expected errors: ErrGone.
func receive(sock int, v any) ([]int, error) {
	buf, oob := make([]byte, maxPacket), make([]byte, unix.CmsgSpace(maxFDs*4))
	var n, oobn, flags int
	var err error
	for {
		n, oobn, flags, _, err = unix.Recvmsg(sock, buf, oob, unix.MSG_CMSG_CLOEXEC)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("receive message: %w", err)
	}
	fds := kernel.ParseRights(oob[:oobn])
	switch {
	case n == 0:
		err = ErrGone
	case flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) != 0:
		err = errors.New("receive message: truncated")
	default:
		if err = json.Unmarshal(buf[:n], v); err != nil {
			err = fmt.Errorf("decode message: %w", err)
		}
	}
	if err != nil {
		closeAll(fds)
		return nil, err
	}
	return fds, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd) // descriptors of a message that is dropped
	}
}

// MemoryFile returns a memory file that holds v, for ReadMemoryFile in a process that inherits it.
// The caller closes it. The encoding is gob: JSON would alter arguments that are not UTF-8.
//
// Source: memfd_create(2).
func MemoryFile(name string, v any) (*os.File, error) {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(v); err != nil {
		return nil, fmt.Errorf("encode %s: %w", name, err)
	}
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}
	f := os.NewFile(uintptr(fd), name)
	if _, err := f.WriteAt(b.Bytes(), 0); err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", name, err), f.Close())
	}
	return f, nil
}

// ReadMemoryFile decodes what MemoryFile wrote; f stays open.
//
// Expected errors: a file that is no memory file, too large, or not of v's kind.
func ReadMemoryFile(f *os.File, v any) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	if st.Size() > maxFile {
		return fmt.Errorf("%d bytes are too many", st.Size())
	}
	return gob.NewDecoder(io.NewSectionReader(f, 0, st.Size())).Decode(v)
}
