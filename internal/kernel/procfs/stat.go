package procfs

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Stat is the part of /proc/PID/stat that an image needs.
type Stat struct {
	Comm             string
	State            byte
	PPid             int
	PGrp             int
	Session          int
	TTY              int // device of the controlling terminal, 0 if none
	TTYGroup         int // its foreground process group, -1 if none
	Nice             int
	Flags            uint64 // PF_* of linux/sched.h
	MinFlt           uint64 // page faults that needed no disk
	ChildFlt         uint64 // the same of the children that it has reaped
	UserTicks        uint64 // processor time
	SystemTicks      uint64
	ChildUserTicks   uint64 // the same of the children that it has reaped
	ChildSystemTicks uint64
	StartTicks       uint64 // since boot: with the pid the identity of a process
	StartCode        uint64
	EndCode          uint64
	StartStack       uint64
	RTPriority       int
	Policy           int
	CPU              int // where it runs, or ran last
	StartData        uint64
	EndData          uint64
	StartBrk         uint64
	ArgStart         uint64
	ArgEnd           uint64
	EnvStart         uint64
	EnvEnd           uint64
	ExitSignal       int // signal that its parent gets when it ends
	ExitCode         int // wait status of a zombie
}

// ReadStat reads /proc/PID/stat. For that the kernel goes through all threads of the
// process.
func ReadStat(pid int) (*Stat, error) { return parsed(pid, "stat", ParseStat) }

// ReadThreadStat is ReadStat for a single thread.
func ReadThreadStat(tid int) (*Stat, error) {
	return parsed(tid, ThreadStat(tid), ParseStat)
}

// ThreadStat returns the name of that file in the thread's directory.
func ThreadStat(tid int) string { return "task/" + strconv.Itoa(tid) + "/stat" }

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
		{11, &s.ChildFlt},
		{14, &s.UserTicks},
		{15, &s.SystemTicks},
		{16, &s.ChildUserTicks},
		{17, &s.ChildSystemTicks},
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

// ReadRunTime returns the CPU clock of a thread. It is exact while the thread sleeps. Source: Documentation/scheduler/sched-stats.rst.
func ReadRunTime(tid int) (ran time.Duration, err error) {
	text, err := Read(tid, "schedstat")
	if err == nil {
		_, err = fmt.Sscan(string(text), &ran)
	}
	return ran, err
}
