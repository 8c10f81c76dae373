package proc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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
func (s *Status) Inner() int {
	if len(s.NSPid) == 0 {
		return 0
	}
	return s.NSPid[len(s.NSPid)-1]
}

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
func ReadStatus(pid int) (*Status, error) {
	b, err := readProc(pid, "status")
	if err != nil {
		return nil, err
	}
	s, err := ParseStatus(b)
	if err != nil {
		return nil, errorf(pid, "status: %w", err)
	}
	return s, nil
}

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
		s.Filters, err = strconv.Atoi(value)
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

// Stat is the part of /proc/PID/stat that an image needs.
type Stat struct {
	Comm       string
	State      byte
	PPid       int
	PGrp       int
	Session    int
	TTY        int // device of the controlling terminal, 0 if none
	TTYGroup   int // its foreground process group, -1 if none
	Nice       int
	Flags      uint64 // PF_* of linux/sched.h
	MinFlt     uint64 // page faults that needed no disk
	StartTicks uint64 // since boot: with the pid the identity of a process
	StartCode  uint64
	EndCode    uint64
	StartStack uint64
	RTPriority int
	Policy     int
	CPU        int // where it runs, or ran last
	StartData  uint64
	EndData    uint64
	StartBrk   uint64
	ArgStart   uint64
	ArgEnd     uint64
	EnvStart   uint64
	EnvEnd     uint64
	ExitSignal int // signal that its parent gets when it ends
	ExitCode   int // wait status of a zombie
}

// ReadStat reads /proc/PID/stat. For that the kernel goes through all threads of the
// process.
func ReadStat(pid int) (*Stat, error) { return readStat(pid, "stat") }

// ReadThreadStat is ReadStat for a single thread.
func ReadThreadStat(tid int) (*Stat, error) {
	return readStat(tid, "task/"+strconv.Itoa(tid)+"/stat")
}

func readStat(pid int, name string) (*Stat, error) {
	b, err := readProc(pid, name)
	if err != nil {
		return nil, err
	}
	s, err := ParseStat(b)
	if err != nil {
		return nil, errorf(pid, "stat: %w", err)
	}
	return s, nil
}

// Waited returns the total time for which the main thread of a process was runnable but had no
// processor.
func Waited(pid int) (time.Duration, error) {
	b, err := readProc(pid, "schedstat")
	if err != nil {
		return 0, err
	}
	var ran, waited, turns int64 // in ns; how often it ran
	if _, err := fmt.Sscan(string(b), &ran, &waited, &turns); err != nil {
		return 0, errorf(pid, "schedstat: %w", err)
	}
	return time.Duration(waited), nil
}

// Ending reports whether a process has ended, or is being ended by the kernel and will not run any
// more: its descriptors may be closed already, though its parent has not been notified yet.
func Ending(pid int) bool {
	const exiting = 0x4      // PF_EXITING
	threads, _ := Tasks(pid) // none: it is gone
	return !slices.ContainsFunc(threads, func(tid int) bool {
		s, err := ReadThreadStat(tid)
		return err == nil && s.Flags&exiting == 0
	})
}

// AwaitReaped waits until a killed process has been reaped by its parent, so that its pid is free.
// The kernel notifies no other process of that.
//
// Expected errors: ctx.Err().
func AwaitReaped(ctx context.Context, pid int) error {
	for !errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Millisecond):
		}
	}
	return nil
}

// ParseStat parses the text of /proc/PID/stat. The command name is in
// parentheses and may itself hold parentheses and blanks.
//
// Expected errors: one that names the field that is missing or not a number.
func ParseStat(text []byte) (*Stat, error) {
	open, end := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if open < 0 || end < open {
		return nil, fmt.Errorf("no command name")
	}
	f := strings.Fields(string(text[end+1:])) // f[0] is field 3 of proc(5)
	if len(f) < 50 {
		return nil, fmt.Errorf("%d fields, want 52", len(f)+2)
	}
	s := &Stat{Comm: string(text[open+1 : end]), State: f[0][0]}
	for _, p := range []struct {
		field int
		dst   *int
	}{
		{4, &s.PPid},
		{5, &s.PGrp},
		{6, &s.Session},
		{7, &s.TTY},
		{8, &s.TTYGroup},
		{19, &s.Nice},
		{38, &s.ExitSignal},
		{39, &s.CPU},
		{40, &s.RTPriority},
		{41, &s.Policy},
		{52, &s.ExitCode},
	} {
		n, err := strconv.Atoi(f[p.field-3])
		if err != nil {
			return nil, fmt.Errorf("field %d: %w", p.field, err)
		}
		*p.dst = n
	}
	for _, p := range []struct {
		field int
		dst   *uint64
	}{
		{9, &s.Flags},
		{10, &s.MinFlt},
		{22, &s.StartTicks},
		{26, &s.StartCode},
		{27, &s.EndCode},
		{28, &s.StartStack},
		{45, &s.StartData},
		{46, &s.EndData},
		{47, &s.StartBrk},
		{48, &s.ArgStart},
		{49, &s.ArgEnd},
		{50, &s.EnvStart},
		{51, &s.EnvEnd},
	} {
		n, err := strconv.ParseUint(f[p.field-3], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("field %d: %w", p.field, err)
		}
		*p.dst = n
	}
	return s, nil
}
