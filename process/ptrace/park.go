package ptrace

import (
	"errors"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// A thread has one tracer at a time, and runs between two of them. To pass from one to the next
// without executing the program or handling a signal, it is parked: it waits in pause(2) with all
// signals blocked, until the next tracer restores its state.

// Parked is the state of a parked thread.
type Parked struct {
	Regs   kernel.Regs `json:"regs"`
	Mask   uint64      `json:"mask"`
	Sleeps int64       `json:"sleeps"` // Status.Sleeps at the stop
	// Call is the call behind a restart_syscall(2), and End its timeout; 0 if unknown.
	Call uint64        `json:"call"`
	End  time.Duration `json:"end"`
	// Thawed says that a borrower has already hidden the stop from the program.
	Thawed bool `json:"thawed"`
}

// readyForCall prepares th for a system call of ours that its seccomp filters will see, and returns
// its status.
//
// Expected errors: ErrUnsupported if the call might kill the program.
func (f *Frozen) readyForCall(th *Thread) (*procfs.Status, error) {
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return nil, err
	}
	own, ferr := ownFilters(f, st)
	dispatches, derr := f.sys.DispatchesCalls(th.TID)
	if err := errors.Join(ferr, derr); err != nil {
		return nil, err
	}
	if own || dispatches || !arch.Native(&th.Regs) {
		return nil, ErrUnsupported
	}
	if f.gadget == 0 {
		maps, err := procfs.Maps(th.TID)
		if err == nil {
			err = f.findGadget(maps)
		}
		if err != nil {
			return nil, err
		}
	}
	return st, f.abortRseq(th)
}

// restore gives a stopped thread the state p.
func (p *Parked) restore(sys *kernel.Sys, tid int) error {
	if err := sys.SetSigMask(tid, p.Mask); err != nil {
		return err
	}
	return sys.SetRegs(tid, &p.Regs) // last: until then it counts as parked
}
