package pause

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/anonmem"
)

// origin is a process that pages are read from.
type origin struct {
	pid int
	kin bool // it may share pages since a fork, which process_vm_readv(2) would copy
}

// SendPages writes pages of the last outline to w, straight from the processes. Those of a survey run
// meanwhile: a page that changes counts as written at the next outline, and one that is gone is left out. For a warm
// standby, so are those that have changed already, as they must be sent again in any case.
//
// Expected errors: ErrOrder; those of w and ctx.
func (p *Pod) SendPages(ctx context.Context, w io.Writer, want anonmem.Want) error {
	p.mu.Lock()
	last := p.outlined
	p.mu.Unlock()
	if last == nil || last.version != want.Version {
		return fmt.Errorf("pause: pages of an outline that is not the last: %w", ErrOrder)
	}
	sys, files, pagemaps := p.cfg.Sys, map[int]*os.File{}, map[int]*os.File{}
	if sys == nil {
		sys = kernel.New(nil)
	}
	for pid, from := range last.procs {
		if f, err := os.Open(procfs.Path(from.pid, "mem")); err == nil {
			defer f.Close()
			files[pid] = f
		}
		if last.still != nil {
			continue
		}
		if f, err := os.Open(procfs.Path(from.pid, "pagemap")); err == nil {
			defer f.Close()
			pagemaps[pid] = f
		}
	}
	return anonmem.Send(ctx, w, want.Pages, func(pid int, local [][]byte, remote []kernel.Range) error {
		pm := pagemaps[pid]
		if want.Warm && pm != nil && last.bulk[pid].Rewritten(sys, pm, remote) {
			return anonmem.ErrPassed
		}
		err := last.bulk[pid].Read(func(local [][]byte, remote []kernel.Range) error {
			return last.procs[pid].read(sys, files[pid], local, remote)
		}, local, remote)
		if last.still == nil {
			if err != nil {
				return anonmem.ErrPassed
			}
			return nil
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		return errors.Join(err, p.standsAt(last.still.epoch)) // after the read, so they stood throughout it
	})
}

func (o origin) read(sys *kernel.Sys, mem *os.File, local [][]byte, remote []kernel.Range) error {
	switch {
	case mem == nil:
		return unix.ESRCH
	case !o.kin:
		return sys.ReadMemV(o.pid, local, remote)
	}
	for i, r := range remote {
		if err := sys.ReadForce(mem, o.pid, r.Start, local[i]); err != nil {
			return err
		}
	}
	return nil
}
