package socket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Set is the inventory of the TCP sockets of a pod's frozen processes. It borrows the sockets from
// them, a few at a time. Close it before the processes go on, or a socket that they close may stay open.
type Set struct {
	streams   *Streams
	files     *fdstore.Store
	ends      []*end
	listeners map[uint16][]*end // by port
	byCookie  map[uint64]*end
	slots     []Slot
	bySlot    map[[2]int]uint64 // by pid and descriptor
	obstacles []Obstacle

	optionMaps sync.Map // ownOptions -> map[string]int
}

// end is a live socket.
type end struct {
	held
	classified
	inode    uint64 // 0 if no process has it
	sys      *kernel.Sys
	rank     job.Rank
	at       int // descriptor of the first process that has it
	flags    int
	local    netip.AddrPort
	remote   netip.AddrPort // zero when not connected
	tcp      image.TCPEnd   // filled step by step
	writeSeq uint32         // end of the data we wrote
	gotSend  bool
	gotRecv  bool
	over     bool           // was connected; both directions ended
	waiting  int            // listeners: connections that wait to be accepted
	queue    []*end         // listeners: those connections, from CaptureRecv on
	outside  netip.AddrPort // the other end, when that is outside of the job; see part
	external bool           // likewise, but also while the connection is being set up

	conn   *jobConn // nil unless it is a pod's, and connected within the job
	pinned bool     // see Set.Pin

	// Of trees; see NewTree.
	peer     *end
	unsent   bool // see flush
	requeues bool // a listener or its client, whose bytes captureQueues records
	intact   bool // no direction has ended; see Restored.match
	drained  bool // tcp.Recv also has the bytes that the other end still holds
	refused  []Obstacle
}

// Scan lists the TCP sockets of frozen processes. Other sockets are skipped.
// What cannot be captured does not fail Scan; see Set.Obstacles.
//
// Precondition: every thread of the processes is stopped, and the caller may
// trace them (ptrace(2), PTRACE_MODE_ATTACH).
// Expected errors: kernel errors with ESRCH, EPERM, EMFILE.
func (s *Streams) Scan(ctx context.Context, procs []Process) (*Set, error) {
	return s.scan(ctx, procs, true)
}

// ScanForRestore is Scan for a set that only goes to Restore, which overwrites the options of the sockets.
func (s *Streams) ScanForRestore(ctx context.Context, procs []Process) (*Set, error) {
	return s.scan(ctx, procs, s.local) // a tree keeps only connections without obstacles
}

func (s *Streams) newSet() *Set {
	return &Set{streams: s, files: fdstore.New(s.sys), listeners: map[uint16][]*end{}}
}

func (s *Streams) scan(ctx context.Context, procs []Process, whole bool) (_ *Set, err error) {
	set := s.newSet()
	defer func() {
		if err != nil {
			err = errors.Join(err, set.Close())
		}
	}()
	places, err := set.list(ctx, procs)
	if err != nil {
		return nil, err
	}
	if whole {
		if err := s.optionCache().describe(ctx, set); err != nil {
			return nil, err
		}
	}
	var known sockopt.Known
	rest := where(set.ends, func(e *end) bool { return e.class == nil })
	err = each(ctx, set.files, rest, grain, func(e *end) error { return s.describeEnd(e, whole, &known) })
	if err != nil {
		return nil, err
	}
	set.index(places)
	if s.local {
		err = set.join()
	} else {
		err = s.hosted.follow(set)
	}
	for _, e := range set.ends {
		set.report(e)
	}
	return set, err
}

// describeEnd reads all but the queues of a socket; its options only if whole.
func (s *Streams) describeEnd(e *end, whole bool, known *sockopt.Known) error {
	is, err := e.identify()
	if is && err == nil {
		e.conn = s.hosted.find(e.tcp.Cookie)
		err = e.describe()
		s.hosted.rename(e)
	}
	if is && err == nil && whole {
		err = e.describeOptions(known)
	}
	if is && err == nil {
		err = cmp.Or(e.noteOver(), s.part(e))
	}
	if err != nil {
		return fmt.Errorf("stream: scan rank %d descriptor %d: %w", e.rank, e.at, err)
	}
	return nil
}

func (set *Set) report(e *end) {
	for _, o := range e.refused {
		o.Rank, o.FD, o.Flow = e.rank, e.at, e.flow()
		set.obstacles = append(set.obstacles, o)
	}
}

// place is a descriptor of a socket.
type place struct {
	Slot
	end *end
}

// list finds the descriptors of sockets, and gives the set an end for each socket, whatever its protocol.
func (set *Set) list(ctx context.Context, procs []Process) ([]place, error) {
	found := make([][]Descriptor, len(procs))
	var g errgroup.Group
	g.SetLimit(min(runtime.GOMAXPROCS(0), set.files.Batch()/2))
	for i, p := range procs {
		g.Go(func() (err error) {
			if err = context.Cause(ctx); err == nil {
				found[i], err = set.streams.descriptorsOf(p)
			}
			if err != nil {
				return fmt.Errorf("stream: scan rank %d: %w", p.Rank, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	frozen := map[int]*ptrace.Frozen{}
	for _, p := range procs {
		frozen[p.PID] = p.Frozen
	}
	set.files.Dup = func(pid int, nums []int) ([]int, error) {
		return ptrace.DupAll(set.streams.sys, pid, frozen[pid], nums)
	}
	var places []place
	byInode := map[uint64]*end{}
	for i, p := range procs {
		for _, d := range found[i] {
			inode, isSocket := procfs.SocketInode(d.Link)
			if !isSocket {
				continue
			}
			e := byInode[inode]
			if e == nil {
				e = &end{held: held{set.files.At(p.PID, d.FD)}, sys: set.streams.sys, rank: p.Rank, at: d.FD, inode: inode, flags: d.Flags &^ unix.O_CLOEXEC}
				byInode[inode], set.ends = e, append(set.ends, e)
			}
			places = append(places, place{Slot{Rank: p.Rank, PID: p.PID, FD: d.FD}, e})
		}
	}
	return places, nil
}

func (s *Streams) descriptorsOf(p Process) (found []Descriptor, _ error) {
	if p.Descriptors != nil {
		return *p.Descriptors, nil
	}
	fds, err := s.listFDs(p.PID)
	if err != nil {
		return nil, err
	}
	dir, err := procfs.OpenDescriptors(p.PID)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	for _, fd := range fds {
		link, info, err := dir.Read(fd, new(unix.Stat_t))
		if err != nil {
			return nil, err
		}
		found = append(found, Descriptor{FD: fd, Link: link, Flags: info.Flags})
	}
	return found, nil
}

// index drops the ends that identify has not accepted, and enters the others in the tables.
func (set *Set) index(places []place) {
	set.byCookie, set.bySlot = make(map[uint64]*end, len(set.ends)), make(map[[2]int]uint64, len(places))
	set.ends = slices.DeleteFunc(set.ends, func(e *end) bool {
		if e.tcp.Cookie == 0 {
			set.report(e)
		}
		return e.tcp.Cookie == 0
	})
	for _, e := range set.ends {
		if set.byCookie[e.tcp.Cookie] = e; e.tcp.State == stateListen {
			set.listeners[e.local.Port()] = append(set.listeners[e.local.Port()], e)
		}
	}
	for _, p := range places {
		if p.Cookie = p.end.tcp.Cookie; p.Cookie != 0 {
			set.slots, set.bySlot[[2]int{p.PID, p.FD}] = append(set.slots, p.Slot), p.Cookie
		}
	}
}

// identify reports whether e is a TCP socket, and then reads its state and its cookie, which is never 0.
func (e *end) identify() (bool, error) {
	proto, err := e.sys.SockInt(e.fd(), unix.SOL_SOCKET, unix.SO_PROTOCOL)
	if err != nil || proto != unix.IPPROTO_TCP && proto != unix.IPPROTO_MPTCP {
		return false, err
	}
	if e.tcp.Family, err = e.sys.SockInt(e.fd(), unix.SOL_SOCKET, unix.SO_DOMAIN); e.tcp.Family != unix.AF_INET && e.tcp.Family != unix.AF_INET6 {
		return false, err
	}
	if err := e.describeState(); sockopt.Unknown(err) { // a raw socket may have the protocol of TCP, too
		return false, nil
	} else if err != nil {
		return false, err
	}
	// The clients of a multipath listener speak either; it comes back as a plain one.
	if proto == unix.IPPROTO_MPTCP && e.tcp.State != stateListen {
		e.refuse("multipath TCP is not supported", false)
		return false, nil
	}
	e.tcp.Cookie, err = e.sys.SockCookie(e.fd())
	return true, err
}

// describe reads the addresses.
func (e *end) describe() (err error) {
	if e.local, err = kernel.AddrOf(e.sys.SockName(e.fd())); err != nil {
		return err
	}
	e.tcp.Local = e.local.String()
	switch e.tcp.State {
	case stateClose, stateListen:
	default:
		e.remote, err = kernel.AddrOf(e.sys.PeerName(e.fd()))
		if errors.Is(err, unix.ENOTCONN) { // closed this moment, or connecting
			err = e.describeState()
			break
		}
		e.tcp.Remote = e.remote.String()
	}
	if err != nil {
		return err
	}
	e.nameAsBefore()
	return nil
}

func (e *end) describeOptions(known *sockopt.Known) (err error) {
	o := options(e.sys, e.fd(), e.tcp.Family, e.tcp.State)
	if e.flags, err = e.sys.FileFlags(e.fd()); err != nil {
		return err
	}
	o.Known = known
	var why string
	if e.tcp.SocketOptions, why, err = o.Read(); err != nil {
		return err
	}
	if why != "" {
		e.refuse(why, false)
	}
	if e.tcp.Congestion, err = e.sys.SockString(e.fd(), unix.IPPROTO_TCP, unix.TCP_CONGESTION); err != nil {
		return err
	}
	return e.inspect()
}

// describeState reads the fields that come from tcp_info.
func (e *end) describeState() error {
	const timestamps, sack, wscale = 1, 2, 4 // TCPI_OPT_*
	info, err := e.sys.TCPInfo(e.fd())
	if err != nil {
		return err
	}
	e.tcp.State = info.State
	e.tcp.Timestamps = info.Options&timestamps != 0
	e.tcp.SACK = info.Options&sack != 0
	e.tcp.SndWScale, e.tcp.RcvWScale = 0, 0
	if info.Options&wscale != 0 {
		e.tcp.SndWScale, e.tcp.RcvWScale = info.SndWScale, info.RcvWScale
	}
	if info.State == stateListen {
		e.tcp.Backlog = int(info.Sacked) // sk_max_ack_backlog
		e.waiting = int(info.Unacked)
	}
	return nil
}

// Obstacles lists what keeps the set from being captured: connections being set
// up, urgent data, unsupported protocols.
func (set *Set) Obstacles() []Obstacle { return set.obstacles }

// Refusal returns the obstacles as an error, or nil when there are none.
func (set *Set) Refusal() error {
	if len(set.obstacles) == 0 {
		return nil
	}
	return &Refusal{Obstacles: set.obstacles}
}

func (e *end) refuse(why string, retry bool) {
	e.refused = append(e.refused, Obstacle{Reason: why, Retry: retry})
}

// inspect looks for what a capture cannot represent.
func (e *end) inspect() error {
	if e.tcp.State == stateSynSent || e.tcp.State == stateSynRecv {
		e.refuse("connection is being set up", true)
	}
	ulp, err := e.sys.SockString(e.fd(), unix.IPPROTO_TCP, unix.TCP_ULP)
	if err != nil && !sockopt.Unknown(err) {
		return err
	}
	if ulp != "" && !(ulp == "mptcp" && e.tcp.State == stateListen) {
		e.refuse("protocol layer "+ulp+" is not supported", false)
	}
	if e.tcp.State == stateListen {
		return nil
	}
	if off, err := e.sys.SockInt(e.fd(), unix.SOL_SOCKET, unix.SO_PEEK_OFF); err == nil && off >= 0 {
		e.refuse("a peek offset is not supported", false)
	}
	if e.tcp.State == stateClose {
		return nil
	}
	if e.hasUrgentByte() {
		e.refuse(urgentData, true)
	}
	return nil
}

// noteOver finds out whether a closed socket was a connection.
func (e *end) noteOver() error {
	if e.tcp.State != stateClose {
		return nil
	}
	ready, err := e.sys.Poll(e.fd(), unix.POLLRDHUP, 0)
	e.over = ready&unix.POLLRDHUP != 0 && e.local.Port() != 0
	e.tcp.Reset = e.over && ready&unix.POLLERR != 0
	return err
}

func (e *end) flow() Flow { return Flow{Local: e.tcp.Local, Remote: e.tcp.Remote} }

// connected reports whether e has a stream to capture.
func (e *end) connected() bool { return e.tcp.Remote != "" && e.tcp.State != stateClose }

// name describes the socket for error messages.
func (e *end) name() string {
	return fmt.Sprintf("rank %d descriptor %d tcp %s-%s", e.rank, e.at, e.tcp.Local, e.tcp.Remote)
}

// named adds operation and socket to an error.
func (e *end) named(op string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("stream: %s %s: %w", op, e.name(), err)
}

// At returns the identity of the socket behind a descriptor of a process.
func (set *Set) At(pid, fd int) (cookie uint64, ok bool) {
	cookie, ok = set.bySlot[[2]int{pid, fd}]
	return cookie, ok
}

// Close closes the duplicates. It may be called again.
func (set *Set) Close() error {
	defer set.streams.queues.thaw()
	return set.files.Close()
}
