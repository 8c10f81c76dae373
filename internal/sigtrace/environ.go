package sigtrace

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/rankenv"
)

// execStop lets go of a process that has a new program, and so no handlers any more. Before that program's first
// instruction, it overrules the MPI settings that a script has made: no other place sees every launcher,
// whatever its name and path.
func (t *Tracer) execStop(tid int) {
	regs, err := t.sys.GetRegs(tid)
	if err != nil {
		return
	}
	go func() { // it may wait for a file server
		sp, stack := t.overruledStack(tid, &regs)
		t.post(func() {
			if now, err := t.sys.GetRegs(tid); err != nil || now != regs {
				return // killed meanwhile
			}
			if stack != nil && t.growStack(tid, sp, stack) == nil {
				arch.SetSP(&regs, sp)
				_ = t.sys.SetRegs(tid, &regs)
			}
			p := t.movingOf(tid)
			t.detach(tid)
			if p != nil {
				t.executed(p)
				t.reported(p, tid)
			}
		})
	}()
}

// growStack writes below the stack pointer. Unlike process_vm_writev(2), /proc/PID/mem extends the mapping for that.
func (t *Tracer) growStack(tid int, sp uint64, stack []byte) error {
	mem, err := os.OpenFile(procfs.Path(tid, "mem"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(t.sys.WriteForce(mem, tid, sp, stack), mem.Close())
}

// overruledStack returns a new top for the stack of a process in its exec stop, and the address for it. It is nil
// if the environment stays, and for programs whose memory cannot be read.
//
// The stack begins with argc, the pointers of argv and of envp, each followed by 0, and the auxiliary vector
// (System V ABI, "Initial Process Stack"). The copy goes below that, and its new strings between the two.
func (t *Tracer) overruledStack(tid int, regs *kernel.Regs) (sp uint64, stack []byte) {
	const word, alignment = 8, 16
	argv, env := readStrings(tid, "cmdline"), readStrings(tid, "environ")
	exe, _ := os.Readlink(procfs.Path(tid, "exe")) // then argv names the program
	wanted := rankenv.Overrule(env, exe, argv)
	if wanted == nil || !arch.Native(regs) {
		return 0, nil
	}
	envp := 1 + len(argv) + 1
	old := make([]uint64, envp+len(env)+1)
	auxv, err := procfs.Read(tid, "auxv")
	if err != nil || t.sys.ReadMem(tid, arch.SP(regs), kernel.Bytes(old)) != nil || old[0] != uint64(len(argv)) {
		return 0, nil
	}
	vectors, below := slices.Clone(old[:envp]), arch.SP(regs)
	var texts []byte
	for _, entry := range wanted {
		if i := slices.Index(env, entry); i >= 0 {
			vectors = append(vectors, old[envp+i])
			continue
		}
		texts = append([]byte(entry+"\x00"), texts...)
		vectors = append(vectors, below-uint64(len(texts)))
	}
	stack = slices.Concat(kernel.Bytes(vectors), make([]byte, word), auxv)
	padding := make([]byte, -(len(stack)+len(texts))&(alignment-1))
	stack = slices.Concat(stack, padding, texts)
	return below - uint64(len(stack)), stack
}

// readStrings reads a file of /proc whose strings end with a zero byte. Empty ones count.
func readStrings(tid int, name string) []string {
	text, _ := procfs.Read(tid, name) // none, if the process has ended
	all := strings.Split(string(text), "\x00")
	return all[:len(all)-1]
}
