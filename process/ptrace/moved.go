package ptrace

// VDSOMoved finds the `syscall` instruction for single steps again, after the
// caller's injected calls have moved the vdso, which holds it, or have changed the mappings of a
// process that has no vdso.
//
// Expected errors: ErrUnsupported when there is none; those of reading /proc.
func (f *Frozen) VDSOMoved() error {
	maps, err := f.Maps()
	if err != nil {
		return err
	}
	f.gadget = 0
	return f.findGadget(maps)
}
