// Package lease shows on a shared file system that a process lives.
package lease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	// renewEvery is how often a holder sets the time of its file.
	renewEvery = 5 * time.Second
	// leaseTime is how long a lease outlasts its last renewal.
	leaseTime = 30 * time.Second
	// leastWatch is how long a Claimant watches a lease that is old by its date, as clocks differ.
	leastWatch = 2*renewEvery + time.Second
)

// Lease is a lock that also holds where locks are local to a node, as on BeeGFS. The locked file names its holder, who
// renews its time. An empty file is free.
type Lease struct {
	file *os.File
	own  holder
	stop context.CancelFunc
}

// holder is the content of the file.
type holder struct {
	Boot    string `json:"boot"`   // of the kernel
	Device  uint64 `json:"device"` // of the file there
	PIDs    string `json:"pids"`   // the namespace of PID
	PID     int    `json:"pid"`
	Started uint64 `json:"started"`
}

// thisProcess describes this process as the holder of a file.
func thisProcess(file os.FileInfo) (h holder) {
	// What is unknown stays empty, and then only the time counts.
	h.Boot, _ = procfs.BootID()
	if st, ok := file.Sys().(*syscall.Stat_t); ok {
		h.Device = st.Dev
	}
	if self, err := os.Readlink("/proc/self"); err == nil && self == fmt.Sprint(os.Getpid()) {
		h.PIDs, _ = os.Readlink("/proc/self/ns/pid")
		h.PID, h.Started = os.Getpid(), startOf(os.Getpid())
	}
	return h
}

// startOf returns 0 for a process that has ended.
func startOf(pid int) uint64 {
	st, err := procfs.ReadStat(pid)
	if err != nil || st.State == 'Z' {
		return 0
	}
	return st.StartTicks
}

// entry is what the file of a lease says.
type entry struct {
	holder
	info os.FileInfo
}

// readEntry opens the file anew, which makes the client of a file server ask for its state.
func readEntry(path string) (e entry, err error) {
	f, err := os.Open(path)
	if err != nil {
		return e, err
	}
	defer func() { _ = f.Close() }() // read only
	if e.info, err = f.Stat(); err == nil {
		_ = json.NewDecoder(io.LimitReader(f, statefile.Small)).Decode(&e.holder) // else nobody holds it
	}
	return e, err
}

// lives reports whether the holder of a file that is not locked here still lives, if this kernel can tell.
func (e entry) lives() (lives, known bool) {
	switch here := thisProcess(e.info); {
	case e.Boot == "":
		return false, true
	case e.Boot != here.Boot:
		return false, false
	case e.PIDs != "" && e.PIDs == here.PIDs:
		return startOf(e.PID) == e.Started, true
	default:
		return false, e.Device == here.Device // its lock would show
	}
}

// IsHeld reports whether a Lease of path is held. It trusts the clocks; a Claimant does not.
func IsHeld(path string) (bool, error) {
	if locked, err := statefile.IsLocked(path); locked || err != nil {
		return locked, err
	}
	e, err := readEntry(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	lives, known := e.lives()
	return lives || !known && time.Since(e.info.ModTime()) < leaseTime, nil
}

// Claimant tries to take a lease until its holder has left it, or has not renewed it for long enough. The zero value is ready.
type Claimant struct {
	seen  time.Time // the time of the file
	since time.Time // when it was first seen
}

// Take makes one try. lost is called if somebody else takes the lease, because it was not renewed in time.
//
// Expected errors: as statefile.Lock.
func (c *Claimant) Take(path string, lost func()) (*Lease, error) {
	f, err := statefile.Lock(path)
	if err != nil {
		return nil, err
	}
	e, err := readEntry(path)
	if err == nil && !c.mayTake(e) {
		err = fmt.Errorf("%s: %w", path, statefile.ErrLocked)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	l := &Lease{file: f, own: thisProcess(e.info)}
	if text, err := json.Marshal(l.own); err == nil {
		_, _ = f.WriteAt(fmt.Appendf(nil, "%-255s\n", text), 0) // on a full disk, only the lock holds
		_ = f.Sync()
	}
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	go l.renew(ctx, e.info, lost) // nobody waits for it, as a file server may hang
	return l, nil
}

func (c *Claimant) mayTake(e entry) bool {
	if lives, known := e.lives(); known {
		return !lives
	}
	if renewed := e.info.ModTime(); !renewed.Equal(c.seen) {
		c.seen, c.since = renewed, time.Now()
	}
	watched := time.Since(c.since)
	return watched >= leaseTime || watched >= leastWatch && time.Since(c.seen) >= leaseTime
}

func (l *Lease) renew(ctx context.Context, info os.FileInfo, lost func()) {
	for range wait.AlignedTicks(ctx, renewEvery) {
		e, err := readEntry(l.file.Name())
		switch {
		case err != nil || !os.SameFile(e.info, info) || ctx.Err() != nil: // it was removed, or its server is away
		case e.Boot != "" && e.holder != l.own:
			lost()
			return
		default:
			_ = unix.UtimesNano(l.file.Name(), nil) // the next turn tries again
		}
	}
}

// Stat describes the file that was leased, which may have lost its name.
func (l *Lease) Stat() (os.FileInfo, error) { return l.file.Stat() }

// Close ends the lease.
func (l *Lease) Close() error {
	l.stop()
	if e, err := readEntry(l.file.Name()); err == nil && e.holder == l.own {
		_ = l.file.Truncate(0) // else it runs out
	}
	return l.file.Close()
}
