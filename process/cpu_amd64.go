package process

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/xsave"
	"github.com/lampause/lampause/process/ptrace"
)

// permittedRegisters names the attribute with the XSAVE components that a process may use. It has to
// ask for the tiles of AMX, and cannot give them back.
const permittedRegisters = "permitted registers"

// Requests of arch_prctl(2), Linux 5.16.
const (
	getXCompPerm = 0x1022
	reqXCompPerm = 0x1023
)

// cpuAttributes are the attributes of a process that only this CPU has.
func cpuAttributes() []attribute {
	return []attribute{{name: permittedRegisters, get: call{unix.SYS_ARCH_PRCTL, []arg{num(getXCompPerm)}}, stored: true}}
}

// askSegments adds a query for the size of the local descriptor table: 0 if the process never had one.
func askSegments(b *ptrace.Batch) *ptrace.Call {
	const read = 0
	return b.Call(unix.SYS_MODIFY_LDT, read, b.Alloc(8), 8)
}

// permitRegisters asks for AMX if the program had done so. Older images show that only by tiles in use.
func permitRegisters(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	needed := want.Attributes[permittedRegisters]>>xsave.TileData&1 != 0
	for i := range want.Threads {
		needed = needed || xsave.InUse(want.Threads[i].XState, xsave.TileData)
	}
	if !needed {
		return nil
	}
	b := f.Batch(f.Leader())
	request := b.Call(unix.SYS_ARCH_PRCTL, reqXCompPerm, xsave.TileData)
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	if err := request.Err(); err != nil {
		return fmt.Errorf("%w: the program uses AMX, which this node does not permit: %w", image.ErrMismatch, err)
	}
	return nil
}

// setXState gives th the extended registers that were saved, perhaps on another kind of processor.
func setXState(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread, saved []byte) error {
	here, err := f.XState(th)
	if err != nil {
		return err
	}
	area, err := xsave.Convert(saved, here)
	if err != nil {
		return fmt.Errorf("%w: %w; restart on the CPU model of the checkpoint", image.ErrMismatch, err)
	}
	if xsave.InUse(area, xsave.TileData) {
		if err := f.LoadXState(ctx, th, area, xsave.TileData); err != nil {
			return fmt.Errorf("tiles of AMX: %w", err)
		}
	}
	return f.SetXState(th, area)
}
