package fdkind

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/container"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// Process is a frozen process. Descriptors in flight through a socket have our own pid.
type Process struct {
	Rank   job.Rank
	PID    int // ours
	Frozen *ptrace.Frozen
	Image  *image.Process // in an Epoch
}

// FileKey identifies a file as long as it exists.
type FileKey struct{ Dev, Ino uint64 }

// InShm reports whether a file is in /dev/shm, the memory file system that is private to each pod.
func InShm(path string) bool { return strings.HasPrefix(path, "/dev/shm/") }

// DeletedSuffix is the suffix that the kernel adds to the name of an unlinked file.
const DeletedSuffix = " (deleted)"

// Descriptor is one descriptor of a frozen process.
type Descriptor struct {
	P     *Process
	Num   int
	Link  string
	Info  *procfs.FDInfo
	Stat  unix.Stat_t
	Locks []procfs.Lock
	Lease *image.Lease // nil: none
	ID    Identity
	Desc  int // 1-based, into Inventory.Descs

	Renamed bool // Link is not what /proc shows, as the file has lost that name

	// Of a file that was opened in a container: its path there, and the container if a restart opens it there.
	Inside    string
	Container int

	// Dup returns a duplicate of the descriptor in our process; the caller closes it.
	Dup func() (int, error)

	unix     *kernel.UnixInfo
	netlink  *image.NetlinkEnd
	terminal FileKey // of pseudo-terminals whose master the processes have
	master   bool    // it is the master of that terminal
	hungUp   bool    // it is a terminal whose master was closed
}

// Path is its link in /proc.
func (o *Descriptor) Path() string { return procfs.FDPath(o.P.PID, o.Num) }

// Key identifies its file.
func (o *Descriptor) Key() FileKey { return FileKey{o.Stat.Dev, o.Stat.Ino} }

// Format returns the S_IFMT bits of its file.
func (o *Descriptor) Format() uint32 { return o.Stat.Mode & unix.S_IFMT }

// String names it in errors.
func (o *Descriptor) String() string {
	return fmt.Sprintf("rank %d descriptor %d (%s)", o.P.Rank, o.Num, o.Link)
}

func (o *Descriptor) withDup(fn func(fd int) error) error {
	fd, err := o.Dup()
	if err != nil {
		return err
	}
	return errors.Join(fn(fd), unix.Close(fd))
}

// Description is an open file description and the descriptors that share it.
type Description struct {
	image.Description
	Num     int // 1-based, in Inventory.Descs
	Holders []*Descriptor
	id      Identity
	unix    *kernel.UnixInfo // of unix sockets
}

// WithDup calls fn with a duplicate of the first holder of d.
func (d *Description) WithDup(fn func(fd int) error) error { return d.Holders[0].withDup(fn) }

// Identity is what can be observed of a description from outside. Descriptions of equal identity may
// still be different ones: kcmp decides.
type Identity struct {
	FileKey
	kind   image.FDKind
	cookie uint64 // of a TCP socket
	mode   int    // access mode
	name   string // external name, address of a UDP socket
	// The directions in which a UDP socket is shut down; that cannot be undone.
	shutR, shutW bool
	family       int // of a UDP socket
}

// Options are what the kinds need to know of a pod. pause.Config explains the first three.
type Options struct {
	Root      string
	Stdio     bool
	Servers   bool
	Sys       *kernel.Sys
	Externals []External
	Streams   *socket.Streams     // nil: TCP sockets are obstacles
	Set       *socket.Set         // of Streams
	Committed []image.Description // of the last epoch
	History   *History

	Containers container.Set
}

// History is what one checkpoint of a pod leaves for the next. The zero value is empty.
type History struct {
	Netlinks netlinks
	sought   sought
	stamps   map[FileKey]stamped // so that a file is read again only when it changed

	OtherNames map[FileKey]string // where files were found that have lost the name they were opened by
}

// Inventory has the descriptors of all processes of a pod.
type Inventory struct {
	Options
	Procs     []*Process
	Files     []*Descriptor
	Descs     []*Description
	Obstacles []Obstacle
	Held      []int           // descriptors of ours that are closed with the inventory
	Control   map[int]FileKey // by pid: the controlling terminal, if it is in ptys

	// Find returns descriptor num of process pid, or nil.
	Find func(pid, num int) *Descriptor
	// AddInFlight adds a descriptor of ours that was found in a socket of a rank.
	AddInFlight func(rank job.Rank, fd int) (*Descriptor, error)

	watched  map[procfs.WatchedFile]watchedAt // nil: not looked for yet
	ptys     map[FileKey]*ownPty              // terminals of which the processes have the master
	outer    map[int]uint64                   // by pid, if there are ptys: the device of any other controlling terminal
	groups   map[int]int                      // by pid, if there are ptys: the process group, as we see it
	pipes    map[uint64]bool                  // whose contents are captured
	waiting  map[uint64]bool                  // unix sockets that wait to be accepted
	queues   queueDir
	netlinks []uint64 // inodes of netlink sockets that are obstacles

	byIno   map[uint64][]*Descriptor // see withInode
	indexed int                      // how many of Files are in byIno
}

// withInode returns the descriptors whose files have an inode number, on any device.
func (t *Inventory) withInode(ino uint64) []*Descriptor {
	if t.byIno == nil {
		t.byIno = map[uint64][]*Descriptor{}
	}
	for _, o := range t.Files[t.indexed:] {
		t.byIno[o.Stat.Ino] = append(t.byIno[o.Stat.Ino], o)
	}
	t.indexed = len(t.Files)
	return t.byIno[ino]
}

// Survey has the kinds look at Files, from the last to the first: a kind may use the findings of
// those that it overrides.
func (t *Inventory) Survey() error {
	t.pipes, t.waiting = map[uint64]bool{}, map[uint64]bool{}
	t.refuseFull()
	for _, k := range slices.Backward(All) {
		if k.Survey == nil {
			continue
		}
		if err := k.Survey(t); err != nil {
			return err
		}
	}
	return nil
}

// refuseFull refuses processes that a restart under our limit could not give their last descriptor: see socket.Install.
func (t *Inventory) refuseFull() {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // cannot fail
	open := map[*Process]uint64{}
	for _, o := range t.Files {
		if open[o.P]++; open[o.P] == limit.Max {
			t.RefuseForNow(o, "the process has all %d descriptors open that ulimit -Hn permits, and a restart needs one more: raise the limit", limit.Max)
		}
	}
}

// AddDescription adds the description of which o is the first holder.
func (t *Inventory) AddDescription(o *Descriptor) (*Description, error) {
	o.Desc = len(t.Descs) + 1
	d := &Description{id: o.ID, Num: o.Desc, Holders: []*Descriptor{o}, unix: o.unix}
	d.Kind, d.Flags = o.ID.kind, o.Info.Flags&^unix.O_CLOEXEC
	t.Descs = append(t.Descs, d)
	if check := Of(&d.Description).Check; check != nil {
		return d, check(t, d)
	}
	return d, nil
}

// Tree returns the root of the file tree that a restart of process pid will see.
func (t *Inventory) Tree(pid int) string { return cmp.Or(t.Root, t.Containers.Root, procfs.Root(pid)) }

// Obstacle is a reason to refuse a checkpoint.
type Obstacle struct {
	P     *Process
	Text  string
	Retry bool // it may be transient
}

// Refuse records that o cannot be captured.
func (t *Inventory) Refuse(o *Descriptor, format string, a ...any) {
	t.refuseProcess(o.P, "descriptor %d (%s): %s", o.Num, o.Link, fmt.Sprintf(format, a...))
}

// RefuseForNow is Refuse for an obstacle that may be transient.
func (t *Inventory) RefuseForNow(o *Descriptor, format string, a ...any) {
	t.Refuse(o, format, a...)
	t.Obstacles[len(t.Obstacles)-1].Retry = true
}

func (t *Inventory) refuseProcess(p *Process, format string, a ...any) {
	t.Obstacles = append(t.Obstacles, Obstacle{P: p, Text: fmt.Sprintf(format, a...)})
}

// HeldLocks returns the locks that go with a descriptor, without leases.
func HeldLocks(info *procfs.FDInfo) (locks []procfs.Lock, _ error) {
	for _, line := range info.Locks {
		l, err := procfs.ParseLock(line)
		if err != nil {
			return nil, fmt.Errorf("file lock %q is not understood: %w", line, err)
		}
		if !l.Blocked && l.Kind != procfs.LockLease {
			locks = append(locks, l)
		}
	}
	return locks, nil
}
