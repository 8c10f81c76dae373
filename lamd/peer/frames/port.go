package frames

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// A frame on a carrier, and in memory. Offsets in bytes:
//
//	 0  length of what follows, big endian
//	 4  struct virtio_net_hdr: checksum to complete, size of the segments to cut
//	14  Ethernet: destination, source, type
const (
	lengthSize   = 4
	vnetSize     = 10
	etherSize    = 14
	minFrame     = vnetSize + etherSize
	maxFrame     = vnetSize + etherSize + 4 + 1<<16 // one segment of TCP before it is cut, with a VLAN tag
	destinationA = lengthSize + vnetSize
)

// Bounds of a port.
const (
	// keep bounds the frames that wait for a carrier, in bytes: more than the windows of a
	// few connections. Without this queue, the first SYN to a pod that is still being built
	// would be retransmitted a second later.
	keep = 4 << 20
	// patience is how long a full carrier may hold up the frames for all pods; its host is
	// off, or very busy. After that only the frames for this carrier wait.
	patience = 200 * time.Millisecond
	// silence is how long a carrier may go without an acknowledgement before it is closed; a
	// new carrier does not have to sit out TCP's long backoff.
	silence = 10 * time.Second
)

// mac is a hardware address, as the key of a map.
type mac [6]byte

func parseMAC(s string) (m mac, err error) {
	a, err := net.ParseMAC(s)
	if err == nil && len(a) != len(m) {
		err = errors.New("not an Ethernet address")
	}
	copy(m[:], a)
	return m, err
}

// port is the path to one other pod. Only the carrier's reader closes the descriptor; all
// other goroutines just shut it down.
type port struct {
	pod  job.PodIndex
	mac  mac
	host netip.Addr

	// lost holds a token when there is no carrier: the goroutine that takes the token makes the next carrier.
	lost chan struct{}

	gone atomic.Bool // the pod is not in the book any more: nothing is taken from it

	mu      sync.Mutex // guards below
	fd      int        // the carrier, -1 for none
	pending []byte     // frames that are still to be sent
	begun   int        // bytes of pending that belong to a frame whose beginning went out
	full    bool       // the carrier did not take anything for patience
	trouble string     // why there is no carrier
	since   time.Time  // of trouble
}

func newPort(a job.PodAddress, m mac) *port {
	p := &port{pod: a.Pod, mac: m, host: a.Host, fd: -1, lost: make(chan struct{}, 1), trouble: "no connection yet", since: time.Now()}
	p.lost <- struct{}{}
	return p
}

// send gives a frame, with its length in front, to the carrier. It allocates nothing as
// long as the carrier accepts the frame.
func (p *port) send(frame []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fd < 0 || len(p.pending) > 0 && !p.flush() {
		if len(p.pending)+len(frame) <= keep {
			p.pending = append(p.pending, frame...)
		}
		return
	}
	n := p.write(frame)
	if n < len(frame) {
		p.pending = append(p.pending, frame...)
		p.sent(n)
	}
}

// flush sends what is pending and reports whether nothing is left of it. Precondition:
// mu is held.
func (p *port) flush() bool {
	p.sent(p.write(p.pending))
	return len(p.pending) == 0
}

// sent takes the first n bytes out of pending. Precondition: mu is held.
func (p *port) sent(n int) {
	at := p.begun // where a frame begins
	for at < n {
		at += lengthSize + int(binary.BigEndian.Uint32(p.pending[at:]))
	}
	p.begun = at - n
	p.pending = p.pending[:copy(p.pending, p.pending[n:])]
}

// write sends b and returns how much of it went out. Precondition: mu is held.
func (p *port) write(b []byte) int {
	done := 0
	for done < len(b) {
		n, err := kernel.SendNow(p.fd, b[done:])
		switch {
		case err == nil:
			done += n
			p.full = false
		case errors.Is(err, unix.EINTR):
		case !errors.Is(err, unix.EAGAIN):
			return done // broken: its reader sees that, too
		case p.full || !writable(p.fd):
			p.full = true
			return done
		}
	}
	return done
}

// writable waits for room in a socket.
func writable(fd int) bool {
	set := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}} //nolint:gosec // a descriptor
	for {
		n, err := unix.Poll(set, int(patience.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return err == nil && n > 0
		}
	}
}

// attach makes fd the carrier, in place of an older one, and reads from it until it
// breaks. It owns fd.
func (p *port) attach(fd int, deliver func(frame []byte) error) error {
	defer func() { _ = unix.Close(fd) }()
	err := prepare(fd)
	if err == nil {
		if !p.take(fd) {
			return nil
		}
		err = read(fd, func(frame []byte) error {
			if p.gone.Load() { // data that the kernel had already buffered
				return errStale
			}
			return deliver(frame)
		})
	}
	p.drop(fd, err)
	return err
}

// prepare sets the options of a carrier.
func prepare(fd int) error {
	if err := unix.SetNonblock(fd, false); err != nil { // Go's sockets are non-blocking
		return fmt.Errorf("carrier: %w", err)
	}
	for _, o := range []struct{ level, name, value int }{
		{unix.IPPROTO_TCP, unix.TCP_NODELAY, 1},
		{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(silence.Milliseconds())},
		{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, int(silence.Seconds()) / 2},
		{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 1},
		{unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
	} {
		if err := unix.SetsockoptInt(fd, o.level, o.name, o.value); err != nil {
			return fmt.Errorf("carrier: option %d: %w", o.name, err)
		}
	}
	return nil
}

// take makes fd the carrier unless the pod is gone.
func (p *port) take(fd int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone.Load() {
		return false
	}
	p.hangUp()
	p.fd, p.trouble, p.full = fd, "", false
	p.sent(p.begun) // of no use without its beginning
	p.flush()
	return true
}

// hangUp makes the carrier's reader exit. Precondition: mu is held.
func (p *port) hangUp() {
	if p.fd >= 0 {
		_ = unix.Shutdown(p.fd, unix.SHUT_RDWR) // else it is broken already
		p.fd = -1
	}
}

// drop forgets the carrier fd, unless there is another one by now.
func (p *port) drop(fd int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fd >= 0 && p.fd != fd || p.gone.Load() {
		return
	}
	p.fd, p.trouble, p.since = -1, fmt.Sprintf("connection lost: %v", err), time.Now()
	select {
	case p.lost <- struct{}{}:
	default:
	}
}

// end closes the port of a pod that is no longer in the book.
func (p *port) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone.Store(true)
	p.hangUp()
}

// failed notes why there is no carrier.
func (p *port) failed(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fd < 0 {
		p.trouble = err.Error()
	}
}

// apart says why the pod cannot be reached, if that has been so for a while.
func (p *port) apart(while time.Duration) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fd >= 0 || time.Since(p.since) < while {
		return ""
	}
	return fmt.Sprintf("pod %d on %v: %s", p.pod, p.host, p.trouble)
}

// errStale ends the reader of a pod that is not in the book any more.
var errStale = errors.New("not in the book any more")

// errFrame says that the other end does not speak this protocol.
var errFrame = errors.New("malformed frame")

// read delivers the frames of a carrier until it ends. It has its own thread, so that only
// two system calls lie between the arrival of a frame and its delivery.
func read(fd int, deliver func(frame []byte) error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	buf := make([]byte, 4*(lengthSize+maxFrame))
	from, to := 0, 0 // what is in buf
	for {
		if len(buf)-from < lengthSize+maxFrame {
			from, to = 0, copy(buf, buf[from:to])
		}
		n, err := unix.Read(fd, buf[to:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		if n == 0 {
			return errors.New("closed by the other end")
		}
		to += n
		for to-from >= lengthSize {
			size := int(binary.BigEndian.Uint32(buf[from:]))
			if size < minFrame || size > maxFrame {
				return errFrame
			}
			end := from + lengthSize + size
			if to < end {
				break
			}
			if err := deliver(buf[from+lengthSize : end]); err != nil {
				return err
			}
			from = end
		}
		if from == to {
			from, to = 0, 0
		}
	}
}
