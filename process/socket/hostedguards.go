package socket

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	// scanBudget is how many descriptors of seemingly unchanged processes listClosed reads, on average.
	scanBudget = 256
	// handOver is how long an accepted socket may take to reach its process.
	handOver = 100 * time.Millisecond
)

// guardSet holds the guards of a Hosted pod, by the inodes of their sockets. The limit of open files does not bound their
// number. Safe for concurrent use.
//
// The kernel does not report that a process has closed a guarded socket. So a process is scanned when the number of its
// descriptors has changed, and otherwise in turn.
type guardSet struct {
	processes func() []int
	wanted    func(pid int) bool

	mu       sync.Mutex // guards below
	store    *fdstore.Store
	files    map[uint64]*fdstore.File
	doubtful map[uint64]time.Time // new guards, with their time, and those that a process has closed
	missing  []uint64             // those that a checkpoint has found in no process

	scanning sync.Mutex // guards below; taken before mu
	owners   []*owner   // the next in turn first
	held     map[uint64]int
	credit   int // of scanBudget
}

// owner is a process whose connections get guards.
type owner struct {
	pid     int
	count   int64 // as countFDs before the last scan
	sockets []uint64
}

// add guards a socket, and returns its inode.
func (g *guardSet) add(fd int) (inode uint64, err error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return 0, fmt.Errorf("stream: guard a connection: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.files[st.Ino] != nil { // its first attempt to connect has failed
		return st.Ino, nil
	}
	file, err := g.store.Make(unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)) //nolint:gosec // a descriptor
	if err != nil {
		return 0, fmt.Errorf("stream: guard a connection: %w", err)
	}
	if g.files == nil {
		g.files, g.doubtful = map[uint64]*fdstore.File{}, map[uint64]time.Time{}
	}
	g.files[st.Ino], g.doubtful[st.Ino] = file, time.Now()
	return st.Ino, g.store.Trim()
}

func (g *guardSet) has(inode uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.files[inode] != nil
}

// noteMissing records that a checkpoint has found a socket in no process.
func (g *guardSet) noteMissing(inode uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.files[inode] != nil {
		g.missing = append(g.missing, inode)
	}
}

func (g *guardSet) dropMissing() error {
	g.mu.Lock()
	missing := g.missing
	g.missing = nil
	g.mu.Unlock()
	return g.drop(missing)
}

func (g *guardSet) drop(inodes []uint64) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, inode := range inodes {
		err = errors.Join(err, g.files[inode].Close())
		delete(g.files, inode)
		delete(g.doubtful, inode)
	}
	return err
}

func (g *guardSet) dropAll() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.files, g.doubtful = nil, nil
	return g.store.Close()
}

// listClosed returns the guarded sockets that no process has.
func (g *guardSet) listClosed() []uint64 {
	g.scanning.Lock()
	defer g.scanning.Unlock()
	g.mu.Lock()
	empty, stale := len(g.files) == 0, len(g.missing) > 0 // of a checkpoint that has failed
	g.missing = nil
	g.mu.Unlock()
	if empty {
		g.owners, g.held = nil, nil
		return nil
	}
	cutoff := time.Now().Add(-handOver)
	g.credit = min(g.credit, 0) + scanBudget
	var scanned, skipped []*owner
	for _, o := range g.owners {
		switch {
		case g.credit > 0:
			g.credit -= g.scan(o)
		case stale, countFDs(o.pid) != o.count:
			g.scan(o)
		default:
			skipped = append(skipped, o)
			continue
		}
		scanned = append(scanned, o)
	}
	g.owners = slices.DeleteFunc(slices.Concat(skipped, scanned), func(o *owner) bool { return len(o.sockets) == 0 })
	if _, unseen := g.listUnheld(cutoff); unseen {
		for _, o := range slices.Concat(skipped, g.addOwners()) {
			g.scan(o)
		}
	}
	closed, _ := g.listUnheld(cutoff)
	return closed
}

// listUnheld returns the guards from before cutoff that no scanned process has. unseen says that one of them is new.
func (g *guardSet) listUnheld(cutoff time.Time) (inodes []uint64, unseen bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.doubtful, func(inode uint64, _ time.Time) bool { return g.held[inode] > 0 })
	for inode, added := range g.doubtful {
		if added.Before(cutoff) {
			inodes, unseen = append(inodes, inode), unseen || !added.IsZero()
		}
	}
	if len(g.doubtful) == 0 { // a map never shrinks, and a walk takes as long as when it was full
		g.doubtful = map[uint64]time.Time{}
	}
	return inodes, unseen
}

// addOwners returns the processes that were no owners before.
func (g *guardSet) addOwners() []*owner {
	known := len(g.owners)
	for _, pid := range g.processes() {
		if !slices.ContainsFunc(g.owners, func(o *owner) bool { return o.pid == pid }) && g.wanted(pid) {
			g.owners = append(g.owners, &owner{pid: pid})
		}
	}
	return g.owners[known:]
}

// scan reads the descriptors of a process, and returns their number.
func (g *guardSet) scan(o *owner) int {
	before := o.sockets
	o.count, o.sockets = countFDs(o.pid), nil
	if g.held == nil {
		g.held = map[uint64]int{}
	}
	fds, _ := procfs.FDs(o.pid) // none: it has ended
	for _, fd := range fds {
		if inode, ok := readSocketInode(o.pid, fd); ok {
			o.sockets = append(o.sockets, inode)
			g.held[inode]++
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, inode := range before {
		if g.held[inode]--; g.held[inode] > 0 {
			continue
		}
		if delete(g.held, inode); g.files[inode] != nil {
			g.doubtful[inode] = time.Time{}
		}
	}
	return len(fds)
}

// readSocketInode reads the link, as stat(2) could wait for a file server.
func readSocketInode(pid, fd int) (inode uint64, ok bool) {
	link, _ := os.Readlink(procfs.FDPath(pid, fd)) // it has been closed
	number, ok := strings.CutPrefix(link, "socket:[")
	inode, err := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 64)
	return inode, ok && err == nil
}

// countFDs returns the number of descriptors of a process: 0 before Linux 6.2, and -1 if the process is gone.
func countFDs(pid int) int64 {
	var st unix.Stat_t
	if unix.Stat(procfs.Path(pid, "fd"), &st) != nil {
		return -1
	}
	return st.Size
}
