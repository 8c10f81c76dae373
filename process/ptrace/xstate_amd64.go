package ptrace

import (
	"context"
	"errors"
)

// xrstorEntry is the offset in the stub of the code that LoadXState runs.
const xrstorEntry = 0x200

// LoadXState has th itself load one component of an XSAVE area. The kernel makes room for the tiles of
// AMX only when a thread first uses them, and until then SetXState refuses them.
//
// Expected errors: as for Batch.Run. Source: Documentation/arch/x86/xstate.rst.
func (f *Frozen) LoadXState(ctx context.Context, th *Thread, area []byte, component int) error {
	xrstor := []byte{0x48, 0x0f, 0xae, 0x2f} // xrstor64 [rdi]
	return f.t.Do(func() (err error) {
		if err := f.ensureStub(ctx, th); err != nil {
			return err
		}
		code, data := f.stub+xrstorEntry, f.stub+stubData
		if err := errors.Join(f.abortRseq(th), f.WriteMem(code, append(xrstor, stopCode()...)), f.WriteMem(data, area)); err != nil {
			return err
		}
		r := callRegs(th, code)
		r.Rdi, r.Rax, r.Rdx = data, 1<<component, 0
		defer func() { err = errors.Join(err, f.settle(th)) }()
		if err := f.load(th, &r); err != nil {
			return err
		}
		_, err = f.runTo(ctx, th, code+uint64(len(xrstor))+stopEnd, func(int) (bool, error) { return false, nil })
		return err
	})
}
