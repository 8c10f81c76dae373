package procfs

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/internal/kernel"
)

// Status is the content of /proc/PID/status; masks have bit n-1 for signal n.
type Status struct {
	Name       string
	State      byte // R S D T t Z X
	Umask      uint32
	Tgid       int
	PPid       int
	TracerPid  int
	UID        [4]int // real, effective, saved, file system
	GID        [4]int
	Groups     []int // supplementary ones
	NSTgid     []int // outermost namespace first
	NSPid      []int
	NSPgid     []int
	NSSid      []int
	SigPnd     uint64
	ShdPnd     uint64
	SigBlk     uint64
	SigIgn     uint64
	SigCgt     uint64
	CapInh     uint64
	CapPrm     uint64
	CapEff     uint64
	CapBnd     uint64
	CapAmb     uint64
	NoNewPrivs bool
	Seccomp    int
	Filters    int   // of seccomp, since Linux 5.9
	RSSAnon    int64 // bytes of anonymous memory that are present
	RSSShared  int64 // ... and of shared memory, which counts for each process that has touched it
	Swap       int64 // bytes that are swapped out
	Sleeps     int64 // voluntary context switches of the thread
}

// Inner returns the innermost pid: the one the process itself sees.
func (s *Status) Inner() int { return innermost(s.NSPid) }

// StopPending reports whether a SIGSTOP is queued for the thread or its process.
func (s *Status) StopPending() bool { return (s.SigPnd|s.ShdPnd)>>(syscall.SIGSTOP-1)&1 != 0 }

// InnerGroup and InnerSession return process group and session as the process sees
// them, 0 when they are outside of its namespace.
func (s *Status) InnerGroup() int { return innermost(s.NSPgid) }

// InnerSession is described with InnerGroup.
func (s *Status) InnerSession() int { return innermost(s.NSSid) }

func innermost(ids []int) int {
	if len(ids) == 0 {
		return 0
	}
	return ids[len(ids)-1]
}

// ReadStatus reads /proc/PID/status; pid may also be a thread.
func ReadStatus(pid int) (*Status, error) { return parsed(pid, "status", ParseStatus) }

// ParseStatus parses the text of /proc/PID/status.
//
// Expected errors: one that quotes the line that is not understood.
func ParseStatus(text []byte) (*Status, error) {
	s := &Status{}
	err := lines(text, s.set)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Status) set(key, value string) (err error) {
	switch key {
	case "Name":
		s.Name = unescape(value)
	case "State":
		if value == "" {
			return fmt.Errorf("no state")
		}
		s.State = value[0]
	case "Umask":
		var n uint64
		n, err = strconv.ParseUint(value, 8, 32)
		s.Umask = uint32(n)
	case "Tgid":
		s.Tgid, err = strconv.Atoi(value)
	case "PPid":
		s.PPid, err = strconv.Atoi(value)
	case "TracerPid":
		s.TracerPid, err = strconv.Atoi(value)
	case "Uid":
		err = four(&s.UID, value)
	case "Gid":
		err = four(&s.GID, value)
	case "Groups":
		s.Groups, err = numbers(value)
	case "NStgid":
		s.NSTgid, err = numbers(value)
	case "NSpid":
		s.NSPid, err = numbers(value)
	case "NSpgid":
		s.NSPgid, err = numbers(value)
	case "NSsid":
		s.NSSid, err = numbers(value)
	case "SigPnd":
		s.SigPnd, err = strconv.ParseUint(value, 16, 64)
	case "ShdPnd":
		s.ShdPnd, err = strconv.ParseUint(value, 16, 64)
	case "SigBlk":
		s.SigBlk, err = strconv.ParseUint(value, 16, 64)
	case "SigIgn":
		s.SigIgn, err = strconv.ParseUint(value, 16, 64)
	case "SigCgt":
		s.SigCgt, err = strconv.ParseUint(value, 16, 64)
	case "CapInh":
		s.CapInh, err = strconv.ParseUint(value, 16, 64)
	case "CapPrm":
		s.CapPrm, err = strconv.ParseUint(value, 16, 64)
	case "CapEff":
		s.CapEff, err = strconv.ParseUint(value, 16, 64)
	case "CapBnd":
		s.CapBnd, err = strconv.ParseUint(value, 16, 64)
	case "CapAmb":
		s.CapAmb, err = strconv.ParseUint(value, 16, 64)
	case "NoNewPrivs":
		s.NoNewPrivs = value == "1"
	case "RssAnon":
		s.RSSAnon, err = kiloBytes(value)
	case "RssShmem":
		s.RSSShared, err = kiloBytes(value)
	case "VmSwap":
		s.Swap, err = kiloBytes(value)
	case "voluntary_ctxt_switches":
		s.Sleeps, err = strconv.ParseInt(value, 10, 64)
	case "Seccomp":
		s.Seccomp, err = strconv.Atoi(value)
	case "Seccomp_filters":
		if !kernel.SeccompCount.Disabled() {
			s.Filters, err = strconv.Atoi(value)
		}
	}
	return err
}

// kiloBytes parses "123 kB".
func kiloBytes(value string) (int64, error) {
	n, err := strconv.ParseInt(strings.TrimSuffix(value, " kB"), 10, 54)
	return n << 10, err
}

func numbers(value string) ([]int, error) {
	fields := strings.Fields(value)
	out := make([]int, len(fields))
	for i, f := range fields {
		n, err := strconv.Atoi(f)
		if err != nil {
			return nil, err
		}
		out[i] = n
	}
	return out, nil
}

func four(dst *[4]int, value string) error {
	n, err := numbers(value)
	if err != nil {
		return err
	}
	if len(n) != 4 {
		return fmt.Errorf("%d ids, want 4", len(n))
	}
	copy(dst[:], n)
	return nil
}
