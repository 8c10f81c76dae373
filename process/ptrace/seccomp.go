package ptrace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Seccomp filters are inherited and never removed. So the filters of the init of a pid namespace
// belong to the environment in which a program runs, and everything started there has them as
// well. The filters on top of those are the program's own. They may kill the program on an
// injected call, so they are suspended while it is frozen. Only a tracer with CAP_SYS_ADMIN and
// without filters may suspend or read them.
// Source: seccomp(2); ptrace(2), PTRACE_O_SUSPEND_SECCOMP.

// errOwnFilter refuses a process whose filters can be neither read nor suspended.
const errOwnFilter = Unsupported("the program has a seccomp filter of its own, which cannot be read on this kernel")

// ownFilters reports whether a thread of f has filters of its own.
//
// Expected errors: as for givenFilters.
func ownFilters(f *Frozen, st *procfs.Status) (bool, error) {
	if f.intercepted {
		return f.hasFilters, nil
	}
	n, err := givenFilters(st)
	return n != st.Filters, err
}

// givenFilters returns how many of the filters of a thread came from init, or -1 if that cannot be
// determined.
//
// Expected errors: those of reading the status of its ancestors.
func givenFilters(st *procfs.Status) (int, error) {
	if st.Seccomp == 0 {
		return st.Filters, nil
	}
	init, err := initOf(st)
	if init == nil {
		return -1, err
	}
	return startedWith(init, st), nil
}

// initOf returns the status of the init above a thread, or nil if that is not visible from here.
func initOf(at *procfs.Status) (_ *procfs.Status, err error) {
	for at.Inner() != 1 && at.Tgid != os.Getpid() { // our own helpers have our filters
		if at.PPid == 0 {
			return nil, nil
		}
		if at, err = procfs.ReadStatus(at.PPid); err != nil {
			return nil, fmt.Errorf("parent: %w", err)
		}
	}
	return at, nil
}

// startedWith is givenFilters for the status of init. One thread of init starts everything.
// That is usually the first, or else the one with the most filters (journal/witness).
func startedWith(init, st *procfs.Status) int {
	same := func(t *procfs.Status) bool { return t.Seccomp == st.Seccomp && t.Filters == st.Filters }
	if same(init) {
		return st.Filters
	}
	most := init.Filters
	tids, _ := procfs.Tasks(init.Tgid) //nolint:errcheck // it ends, and so does the process
	for _, tid := range tids {
		t, err := procfs.ReadStatus(tid)
		if err != nil {
			continue // it has ended
		}
		if same(t) {
			return st.Filters
		}
		most = max(most, t.Filters)
	}
	if most >= st.Filters { // also in strict mode, and where the kernel does not count
		return -1
	}
	return most
}

// CheckThread suspends the filters of the thread with status st, if they differ from those of the
// first thread. Call it between Batch and Run.
//
// Expected errors: as for SuspendFilters.
func (f *Frozen) CheckThread(st *procfs.Status) error {
	if !f.intercepted && f.filters != nil && *f.filters != [2]int{st.Seccomp, st.Filters} {
		return f.SuspendFilters()
	}
	return nil
}

// SuspendFilters lets injected calls pass all seccomp filters until the process is thawed.
//
// Expected errors: Unsupported.
func (f *Frozen) SuspendFilters() error {
	return f.t.Do(func() (err error) {
		if f.options != 0 {
			return nil
		}
		if f.intercepted {
			return errorf(f.PID, "inject: %w", errOwnFilter)
		}
		for _, th := range f.Threads {
			if err = f.setOptions(th.TID, unix.PTRACE_O_SUSPEND_SECCOMP); err == nil {
				_, err = f.readFilters(th)
			}
			if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) {
				err = Unsupported("the program has a seccomp filter, which only root may read, and only from outside of any filter")
			}
			if err != nil {
				return errorf(f.PID, "inject: %w", err)
			}
		}
		f.options = unix.PTRACE_O_SUSPEND_SECCOMP
		return nil
	})
}

// Filters returns the program's own filters in thread th, oldest first. Call it after CheckThread.
//
// Expected errors: Unsupported.
func (f *Frozen) Filters(th *Thread) (list []image.SeccompFilter, err error) {
	if f.options == 0 {
		return nil, nil
	}
	return onThread(f.t, func() ([]image.SeccompFilter, error) { return f.readFilters(th) })
}

func (f *Frozen) readFilters(th *Thread) (list []image.SeccompFilter, err error) {
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return nil, err
	}
	given, err := givenFilters(st)
	if err != nil {
		return nil, err
	}
	if given < 0 {
		return nil, Unsupported("the program is in the strict mode of seccomp, or nobody can tell which filters are its own")
	}
	for i := given; i < st.Filters; i++ {
		program, logs, err := f.sys.SeccompFilter(th.TID, i)
		if err == nil {
			err = checkFilter(program)
		}
		if err != nil {
			return nil, err
		}
		list = append(list, image.SeccompFilter{Program: program, Log: logs})
	}
	return list, nil
}

// checkFilter refuses a filter that may consult another process, which a restart would not find.
// It also refuses a filter that checks the address of a call: an interrupted wait resumes in a
// page of ours (detour.go).
func checkFilter(program []byte) error {
	const instructionPointer = 8 // offset in struct seccomp_data
	for insn := range slices.Chunk(program, unix.SizeofSockFilter) {
		code, k := binary.LittleEndian.Uint16(insn), binary.LittleEndian.Uint32(insn[4:])
		switch {
		case code == unix.BPF_RET|unix.BPF_A, code == unix.BPF_RET|unix.BPF_K && k&unix.SECCOMP_RET_ACTION_FULL == unix.SECCOMP_RET_USER_NOTIF:
			return Unsupported("a seccomp filter that may ask another process (SECCOMP_RET_USER_NOTIF) is not supported")
		case code == unix.BPF_LD|unix.BPF_W|unix.BPF_ABS && k&^4 == instructionPointer:
			return Unsupported("a seccomp filter that looks at the instruction pointer is not supported")
		}
	}
	return nil
}

// filtered reports whether thread th may have filters of its own.
func filtered(f *Frozen, th *Thread) bool {
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return true
	}
	own, err := ownFilters(f, st)
	return own || err != nil
}

// setOptions sets options of ptrace(2) beside those that all threads of f have.
func (f *Frozen) setOptions(tid, options int) error {
	if f.t.Fatal {
		options |= exitOnKill
	}
	return f.sys.SetOptions(tid, options|f.options|callStops(f))
}

// callStops returns the option of ptrace(2) without which intercepted calls fail, if f needs it.
func callStops(f *Frozen) int {
	if f.intercepted {
		return unix.PTRACE_O_TRACESECCOMP
	}
	return 0
}
