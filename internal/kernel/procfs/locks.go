package procfs

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
)

// LockKind distinguishes file locks by their kind of owner.
type LockKind string

// The kinds of file locks. Source: proc_locks(5).
const (
	LockPOSIX LockKind = "posix" // fcntl(F_SETLK): of a process and a file
	LockOFD   LockKind = "ofd"   // fcntl(F_OFD_SETLK): of an open file description
	LockFlock LockKind = "flock" // flock(2): of an open file description
	LockLease LockKind = "lease" // fcntl(F_SETLEASE), and delegations of file servers
)

// Lock is a file lock: a line of /proc/locks, or of fdinfo.
type Lock struct {
	Kind    LockKind
	Write   bool
	PID     int // owner as the reader sees it; -1 for LockOFD, 0 where it is not visible
	Ino     uint64
	Start   int64 // first byte
	End     int64 // last byte; math.MaxInt64 to the end of the file, however long
	Blocked bool  // a process waits for it
}

// Overlaps reports whether the two have a byte in common.
func (l *Lock) Overlaps(o *Lock) bool { return l.Start <= o.End && o.Start <= l.End }

// Len returns the length as fcntl(2) wants it: 0 to the end of the file.
func (l *Lock) Len() int64 {
	if l.End == math.MaxInt64 {
		return 0
	}
	return l.End - l.Start + 1
}

// ParseLock parses a line of /proc/locks, or the text after "lock:" in fdinfo: "1: POSIX  ADVISORY
// WRITE 4242 fe:00:123 0 EOF".
//
// Expected errors: one that says what is not understood.
func ParseLock(line string) (Lock, error) {
	l := Lock{}
	_, rest, ok := strings.Cut(line, ":")
	f := strings.Fields(rest)
	if ok && len(f) > 0 && f[0] == "->" {
		l.Blocked, f = true, f[1:]
	}
	if len(f) != 7 {
		return l, fmt.Errorf("%d words in a lock, want 7", len(f))
	}
	switch f[0] {
	case "POSIX", "ACCESS":
		l.Kind = LockPOSIX
	case "OFDLCK":
		l.Kind = LockOFD
	case "FLOCK":
		l.Kind = LockFlock
	case "LEASE", "DELEG":
		l.Kind = LockLease
	default:
		return l, fmt.Errorf("lock of unknown kind %q", f[0])
	}
	l.Write = f[2] == "WRITE"
	if l.Kind != LockLease && !l.Write && f[2] != "READ" {
		return l, fmt.Errorf("lock of unknown mode %q", f[2])
	}
	dev := strings.Split(f[4], ":")
	if len(dev) != 3 {
		return l, fmt.Errorf("no inode in %q", f[4])
	}
	var errs [4]error
	l.PID, errs[0] = strconv.Atoi(f[3])
	l.Ino, errs[1] = strconv.ParseUint(dev[2], 10, 64)
	l.Start, errs[2] = strconv.ParseInt(f[5], 10, 64)
	l.End = math.MaxInt64
	if f[6] != "EOF" {
		l.End, errs[3] = strconv.ParseInt(f[6], 10, 64)
	}
	if err := cmp.Or(errs[:]...); err != nil {
		return l, err
	}
	if l.Start < 0 || l.End < l.Start {
		return l, fmt.Errorf("lock of bytes %d to %d", l.Start, l.End)
	}
	return l, nil
}

// Locks reads /proc/locks: the locks of all processes that the reader can see,
// and those that belong to no process. Lines that are not understood are
// passed over.
//
// Expected errors: those of reading the file.
func Locks() ([]Lock, error) {
	b, err := os.ReadFile("/proc/locks")
	if err != nil {
		return nil, fmt.Errorf("proc: %w", err)
	}
	var out []Lock
	for line := range strings.Lines(string(b)) {
		if l, err := ParseLock(line); err == nil {
			out = append(out, l)
		}
	}
	return out, nil
}
