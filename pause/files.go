package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// openFile is one descriptor of a frozen process.
type openFile struct {
	p    *tree.Process
	num  int
	link string
	info *proc.FDInfo
	stat unix.Stat_t
	desc int // 1-based, into fileTable.descs

	locks    []proc.Lock
	netlink  *image.NetlinkEnd
	terminal fileKey // of pseudo-terminals whose master the processes have
	master   bool    // it is the master of that terminal
	hungUp   bool    // it is a terminal whose master was closed
}

func (o *openFile) path() string {
	return "/proc/" + strconv.Itoa(o.p.PID) + "/fd/" + strconv.Itoa(o.num)
}

// description is an open file description and the descriptors that share it.
type description struct {
	image.Description
	id      identity
	num     int // 1-based, in fileTable.descs
	holders []*openFile
	unix    *kernel.UnixInfo // of unix sockets
}

// identity is what can be observed of a description from outside. Descriptions of equal identity may
// still be different ones: kcmp decides.
type identity struct {
	kind image.FDKind
	dev  uint64
	ino  uint64
	mode int    // access mode
	name string // external name, cookie of a TCP socket, address of a UDP socket
	// The directions in which a UDP socket is shut down; that cannot be undone.
	shutR, shutW bool
	family       int // of a UDP socket
}

// fileTable is the inventory of descriptors of all processes of a pod.
type fileTable struct {
	cfg    *Config
	sys    *kernel.Sys
	files  []*openFile
	byNum  map[[2]int]*openFile // by pid and number
	descs  []*description
	byID   map[identity][]*description // in the order of kcmp(2)
	pidfds map[int]int
	procs  []*tree.Process
	links  proc.Links // of the process looked at last

	externals []External
	known     []string // paths of files that were watched at an earlier epoch
	sought    *sought
	watched   map[proc.WatchedFile]watchedAt // nil: not looked for yet
	ptys      map[fileKey]*ownPty            // terminals of which the processes have the master
	control   map[int]fileKey                // by pid: the controlling terminal, if it is in ptys
	outer     map[int]uint64                 // by pid, if there are ptys: the device of any other controlling terminal
	groups    map[int]int                    // by pid, if there are ptys: the process group, as we see it
	nameless  map[fileKey]bool               // deleted files that are open for writing
	queues    queueDir
	set       *stream.Set
	passed    []int    // descriptors in flight through sockets, now also ours
	netlinks  []uint64 // inodes of netlink sockets that are obstacles
}

// scanFiles lists the descriptors of procs and finds out which of them share a description. The table
// holds pidfds and must be closed.
func scanFiles(ctx context.Context, cfg *Config, procs []*tree.Process, externals []External, set *stream.Set, obs *tree.Obstacles) (_ *fileTable, err error) {
	t := &fileTable{cfg: cfg, sys: cfg.Sys, byNum: map[[2]int]*openFile{}, byID: map[identity][]*description{}, pidfds: map[int]int{}, procs: procs, externals: slices.Clone(externals), set: set}
	defer func() {
		if err != nil {
			t.close()
		}
	}()
	for _, p := range procs {
		if t.pidfds[p.PID], err = t.sys.PidfdOpen(p.PID); err != nil {
			delete(t.pidfds, p.PID)
			return nil, err
		}
		nums, err := proc.FDs(p.PID)
		if err != nil {
			return nil, err
		}
		for _, num := range nums {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			o := &openFile{p: p, num: num}
			if err := t.look(o); err != nil {
				return nil, fmt.Errorf("rank %d descriptor %d: %w", p.Rank, num, err)
			}
		}
	}
	if t.queues, err = findQueues(procs); err != nil {
		return nil, fmt.Errorf("POSIX message queues: %w", err)
	}
	if err := t.findPtys(ctx, procs, obs); err != nil {
		return nil, fmt.Errorf("pseudo-terminals: %w", err)
	}
	if cfg.Stdio {
		if err := t.findStdio(); err != nil {
			return nil, fmt.Errorf("standard streams: %w", err)
		}
	}
	for _, o := range t.files {
		if err := t.join(o, obs); err != nil {
			return nil, fmt.Errorf("rank %d descriptor %d: %w", o.p.Rank, o.num, err)
		}
	}
	for _, d := range t.descs { // before we open any file
		if err := t.checkLease(d, obs); err != nil {
			return nil, err
		}
	}
	t.noteNameless()
	return t, nil
}

func (t *fileTable) close() {
	for _, fd := range t.pidfds {
		_ = unix.Close(fd) // a pidfd has nothing to lose
	}
	for _, fd := range t.passed {
		_ = unix.Close(fd) // a duplicate
	}
	t.pidfds, t.passed = nil, nil
}

// look adds one descriptor to the table.
func (t *fileTable) look(o *openFile) (err error) {
	if o.link, err = os.Readlink(o.path()); err != nil {
		return err
	}
	if err := unix.Stat(o.path(), &o.stat); err != nil {
		return fmt.Errorf("stat: %w", err)
	}
	if path, gone := strings.CutSuffix(o.link, deleted); gone && o.stat.Nlink > 0 && o.stat.Mode&unix.S_IFMT == unix.S_IFREG {
		if root := t.cfg.tree(o.p); t.links.Root != root {
			t.links = proc.Links{Root: root}
		}
		if other, ok := t.links.Find(path, o.stat.Dev, o.stat.Ino); ok {
			o.link = other
		}
	}
	if t.cfg.Removed != nil && o.stat.Mode&unix.S_IFMT == unix.S_IFREG {
		if was := t.cfg.Removed(o.link); was != "" {
			o.link, o.stat.Nlink = was+deleted, 0
		}
	}
	if o.info, err = proc.ReadFDInfo(o.p.PID, o.num); err != nil {
		return err
	}
	t.files, t.byNum[[2]int{o.p.PID, o.num}] = append(t.files, o), o
	return nil
}

// join finds the description of a descriptor.
func (t *fileTable) join(o *openFile, obs *tree.Obstacles) (err error) {
	externals, err := t.externalsOf(o)
	if err != nil {
		return err
	}
	id, why := identify(o, externals, t.set)
	if o.terminal != (fileKey{}) && id.kind != image.FDExternal { // no outside process uses it
		id.kind, id.dev, id.ino, why = image.FDPty, o.terminal.dev, o.terminal.ino, ""
	}
	if id.kind == image.FDFile && t.queues.has(o) {
		id.kind = image.FDQueue
	}
	if (id.kind == image.FDFile || id.kind == image.FDDevice) && isDeletedEntry(o.link, &o.stat) {
		id.kind = image.FDDeleted
	}
	if id.kind == image.FDFile && ownNamespace(o) != "" {
		id.kind = image.FDNamespace
	}
	if why == "" {
		o.locks, why = parseLocks(o.info.Locks)
	}
	var pair *kernel.UnixInfo
	if why == unsupportedSocket {
		if id, pair, why, err = t.identifyOther(o, id); err != nil {
			return err
		}
	}
	if why != "" && o.netlink != nil {
		t.netlinks = append(t.netlinks, o.stat.Ino)
		obs.AddRetry(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
	} else if why != "" {
		obs.Add(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
	}
	at, same, err := t.place(id, o)
	if err != nil {
		return err
	}
	if same {
		d := t.byID[id][at]
		d.holders, o.desc = append(d.holders, o), d.num
		return nil
	}
	o.desc = len(t.descs) + 1
	d := &description{id: id, num: o.desc, holders: []*openFile{o}, unix: pair}
	d.Kind, d.Flags = id.kind, o.info.Flags&^unix.O_CLOEXEC
	d.Locks = process.ImageLocks(o.locks, o.num, false)
	d.External, d.Netlink = "", o.netlink
	if id.kind == image.FDExternal {
		d.External = id.name
	}
	t.descs = append(t.descs, d)
	t.byID[id] = slices.Insert(t.byID[id], at, d)
	if d.Kind == image.FDInotify {
		return t.checkEvents(d, obs)
	}
	return nil
}

// place finds the description of o among those with the same identity, or the index at which to insert
// it. It is a binary search, because a program may open the same file thousands of times.
func (t *fileTable) place(id identity, o *openFile) (at int, same bool, err error) {
	at, same = slices.BinarySearchFunc(t.byID[id], o, func(d *description, o *openFile) int {
		h := d.holders[0]
		order, failed := t.sys.Kcmp(h.p.PID, o.p.PID, kernel.KcmpFile, uintptr(h.num), uintptr(o.num))
		err = errors.Join(err, failed)
		if order == 1 {
			return -1
		}
		return order
	})
	return at, same, err
}

// find returns the open file num of process pid, or nil.
func (t *fileTable) find(pid, num int) *openFile {
	return t.byNum[[2]int{pid, num}]
}

// identify classifies a descriptor, or says why it cannot be captured.
func identify(o *openFile, externals []External, set *stream.Set) (id identity, why string) {
	id = identity{dev: o.stat.Dev, ino: o.stat.Ino, mode: o.info.Flags & (unix.O_ACCMODE | unix.O_PATH)}
	if name, ok := external(o, externals); ok {
		id.kind, id.name = image.FDExternal, name
		return id, ""
	}
	switch o.stat.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		id.kind = image.FDFile
		if strings.HasPrefix(o.link, "/memfd:") {
			id.kind = image.FDMemfd
		}
	case unix.S_IFDIR, unix.S_IFLNK: // a link by O_PATH
		id.kind = image.FDFile
	case unix.S_IFIFO:
		id.kind = image.FDPipe
		if !strings.HasPrefix(o.link, "pipe:[") {
			id.kind = image.FDFifo
		} else if o.info.Flags&unix.O_DIRECT != 0 {
			return id, "pipes in packet mode are not supported"
		}
	case unix.S_IFCHR:
		return identifyDevice(o, id)
	case unix.S_IFSOCK:
		return identifySocket(o, id, set)
	case 0:
		return identifyAnon(o, id)
	default:
		return id, "this kind of file is not supported"
	}
	return id, ""
}

// identifyDevice accepts stateless devices and terminals.
func identifyDevice(o *openFile, id identity) (identity, string) {
	major, minor := unix.Major(o.stat.Rdev), unix.Minor(o.stat.Rdev)
	switch {
	case major == 1 && (minor == 3 || minor == 5 || minor == 7 || minor == 8 || minor == 9):
		id.kind = image.FDDevice
	case major == 5 && minor == 1: // the console: its settings are the machine's, not the program's
		id.kind = image.FDDevice
	case major == 5 && minor == 0:
		id.kind = image.FDTTY // whatever terminal the session has
	case major == 4, major >= 136 && major <= 143:
		return id, "a terminal that is not standard input, output or error"
	default:
		return id, fmt.Sprintf("device %d:%d is not supported", major, minor)
	}
	return id, ""
}

func identifySocket(o *openFile, id identity, set *stream.Set) (identity, string) {
	if set != nil {
		if cookie, ok := set.At(o.p.PID, o.num); ok {
			id.kind, id.name = image.FDTCP, strconv.FormatUint(cookie, 10)
			return id, ""
		}
	}
	return id, unsupportedSocket
}

// identifyAnon tells files of the kernel's anonymous inode apart.
func identifyAnon(o *openFile, id identity) (identity, string) {
	switch strings.TrimPrefix(o.link, "anon_inode:") {
	case "[eventfd]":
		id.kind = image.FDEventfd
	case "[eventpoll]":
		id.kind = image.FDEpoll
	case "[timerfd]":
		id.kind = image.FDTimerfd
	case "[signalfd]":
		id.kind = image.FDSignalfd
	case "inotify":
		id.kind = image.FDInotify
	case "[pidfd]":
		id.kind = image.FDPidfd
	default:
		return id, "this kind of descriptor is not supported"
	}
	return id, ""
}

// dup returns a duplicate of the descriptor in our process; the caller closes
// it.
func (t *fileTable) dup(o *openFile) (int, error) {
	return t.sys.PidfdGetfd(t.pidfds[o.p.PID], o.p.PID, o.num)
}

// withDup calls fn with a duplicate of the first holder of d.
func (t *fileTable) withDup(d *description, fn func(fd int) error) error {
	fd, err := t.dup(d.holders[0])
	if err != nil {
		return err
	}
	return errors.Join(fn(fd), unix.Close(fd))
}

// capture fills in the state of every description. TCP ends come from the
// streams, after their own capture.
func (t *fileTable) capture(ctx context.Context, obs *tree.Obstacles) error {
	if err := t.captureSockets(obs); err != nil {
		return err
	}
	pipes := map[uint64]bool{}
	for _, d := range t.descs {
		if err := ctx.Err(); err != nil {
			return err
		}
		o := d.holders[0]
		var err error
		switch d.Kind {
		case image.FDFile:
			err = t.captureFile(d, o)
		case image.FDDevice, image.FDTTY:
			d.Path = o.link
		case image.FDNamespace:
			d.Path = ownNamespace(o)
		case image.FDExternal:
			d.Link = o.link
			err = t.captureTerminal(d, o)
		case image.FDPipe, image.FDFifo:
			err = t.capturePipe(d, o, pipes, obs)
		case image.FDPty:
			err = t.capturePty(d, o, obs)
		case image.FDEventfd:
			d.Event = &image.EventState{Count: o.info.EventCount, Semaphore: o.info.EventSemaph}
		case image.FDEpoll:
			err = t.captureEpoll(d, obs)
		case image.FDInotify:
			err = t.captureInotify(d, o, obs)
		case image.FDTimerfd:
			err = captureTimerfd(d, o)
		case image.FDSignalfd:
			d.SigMask = o.info.SigMask
		case image.FDPidfd:
			err = t.capturePidfd(d, o, obs)
		case image.FDMemfd:
			err = t.captureFile(d, o)
		}
		if err != nil {
			return fmt.Errorf("rank %d descriptor %d (%s): %w", o.p.Rank, o.num, o.link, err)
		}
		t.checkPlace(d, o, obs)
	}
	return nil
}

// deleted is the suffix that the kernel adds to the name of an unlinked file.
const deleted = " (deleted)"

func (t *fileTable) captureFile(d *description, o *openFile) error {
	birth, err := image.Birth(o.path())
	if err != nil {
		return err
	}
	path, gone := strings.CutSuffix(o.link, deleted)
	gone = gone && o.stat.Nlink == 0
	if !gone {
		path = o.link
	}
	d.Path = path
	d.File = &image.FileState{
		MappedFile: image.MappedFile{Path: path, Dev: o.stat.Dev, Ino: o.stat.Ino, Size: o.stat.Size, Birth: birth, Written: o.stat.Mtim.Nano()},
		Offset:     o.info.Pos, Mode: o.stat.Mode, Deleted: gone,
	}
	return nil
}

// captureTimerfd records the time left. A timer that is just expiring shows neither time nor ticks
// until its interrupt arrives, as if it were not set, so such a timer is read a second time.
func captureTimerfd(d *description, o *openFile) (err error) {
	i := o.info
	if i.TimerValueNS == 0 && i.TimerTicks == 0 {
		if i, err = proc.ReadFDInfo(o.p.PID, o.num); err != nil {
			return err
		}
	}
	d.Timer = &image.TimerState{
		Clock: i.TimerClock, Flags: i.TimerFlags, Ticks: i.TimerTicks,
		ValueNS: i.TimerValueNS, IntervalNS: i.TimerIntvlNS,
	}
	return nil
}

// capturePipe reads the contents without consuming them: tee(2) copies them into a pipe of ours.
// Contents are stored with the first end that is found.
func (t *fileTable) capturePipe(d *description, o *openFile, seen map[uint64]bool, obs *tree.Obstacles) error {
	d.Pipe = &image.PipeEnd{ID: o.stat.Ino, Write: d.id.mode == unix.O_WRONLY}
	if d.Kind == image.FDFifo {
		d.Path, d.Pipe.Deleted = o.link, o.stat.Nlink == 0
	}
	return t.withDup(d, func(fd int) error {
		size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
		if err != nil {
			return fmt.Errorf("pipe size: %w", err)
		}
		d.Pipe.Size = size
		if seen[o.stat.Ino] {
			return nil
		}
		seen[o.stat.Ino] = true
		if d.Pipe.Alone, err = neverWritten(d, fd); err != nil || d.Pipe.Alone {
			return err
		}
		if !t.wholePipe(d, fd) {
			obs.Add(o.p, "descriptor %d (%s): the other end of the pipe is in no captured process", o.num, o.link)
			return nil
		}
		d.Pipe.Data, err = peekPipe(o.path(), fd, d.id.mode)
		return err
	})
}

// neverWritten reports whether d is the reading end of a FIFO that nobody has
// opened for writing yet. poll(2) does not report a hang-up there, unlike when
// the writers are gone. Source: tee(2), fifo(7).
func neverWritten(d *description, fd int) (_ bool, err error) {
	if d.Kind != image.FDFifo || d.id.mode != unix.O_RDONLY || hungUp(fd) {
		return false, nil
	}
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return false, err
	}
	defer func() { _, _ = unix.Close(ends[0]), unix.Close(ends[1]) }() // a scratch pipe
	n, err := unix.Tee(fd, ends[1], 1, unix.SPLICE_F_NONBLOCK)
	if errors.Is(err, unix.EAGAIN) { // there is a writer
		return false, nil
	}
	return n == 0, err
}

// wholePipe reports whether no process outside of the table holds the other
// end of the pipe: either it is in the table or nobody has it.
func (t *fileTable) wholePipe(d *description, fd int) bool {
	for _, x := range t.descs {
		if x != d && x.id.ino == d.id.ino && x.id.dev == d.id.dev && x.id.mode != d.id.mode {
			return true
		}
	}
	return d.id.mode == unix.O_RDWR || hungUp(fd)
}

// peekPipe copies the unread bytes of a pipe. fd is one of its ends; when that
// cannot be read, path (a link in /proc/PID/fd) is opened for reading.
func peekPipe(path string, fd, mode int) (_ []byte, err error) {
	if mode == unix.O_WRONLY {
		if fd, err = unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
			return nil, fmt.Errorf("open for reading: %w", err)
		}
		defer func() { _ = unix.Close(fd) }() // read only
	}
	n, err := unix.IoctlGetInt(fd, unix.TIOCINQ)
	if err != nil || n == 0 {
		return nil, err
	}
	size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		return nil, err
	}
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return nil, err
	}
	defer func() { _, _ = unix.Close(ends[0]), unix.Close(ends[1]) }() // a scratch pipe
	if _, err := unix.FcntlInt(uintptr(ends[1]), unix.F_SETPIPE_SZ, size); err != nil {
		return nil, fmt.Errorf("pipe of %d bytes: %w", size, err)
	}
	got, err := unix.Tee(fd, ends[1], n, unix.SPLICE_F_NONBLOCK)
	if err != nil || int(got) != n {
		return nil, fmt.Errorf("tee %d of %d bytes: %w", got, n, errors.Join(err, errShort))
	}
	data := make([]byte, n)
	for at := 0; at < n; {
		k, err := unix.Read(ends[0], data[at:])
		if err != nil || k == 0 {
			return nil, fmt.Errorf("read pipe: %w", errors.Join(err, errShort))
		}
		at += k
	}
	return data, nil
}

var errShort = errors.New("short transfer")
