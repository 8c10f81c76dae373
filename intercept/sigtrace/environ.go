package sigtrace

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Program is what a process executes.
type Program struct {
	Exe       string // its path, without symbolic links
	Argv, Env []string
}

// Editor changes the arguments and the environment of new programs. It must be safe for concurrent use.
type Editor interface {
	// Keeps reports whether Edit is known to change nothing. It must not block.
	Keeps(p Program) bool
	// Edit returns the new lists; nil for one that stays.
	Edit(p Program) (argv, env []string)
}

// execStop lets go of a process that has a new program, and so no handlers any more. Before that program's first
// instruction, it applies the Editor.
func (t *Tracer) execStop(tid int) {
	p := Program{executableOf(tid), readStrings(tid, "cmdline"), readStrings(tid, "environ")}
	if t.editor.Keeps(p) {
		t.leave(tid)
		return
	}
	regs, err := t.sys.GetRegs(tid)
	if err != nil {
		return
	}
	go func() { // it may wait for a file server
		argv, env := t.editor.Edit(p)
		sp, stack := t.overruledStack(tid, &regs, p.Argv, argv, p.Env, env)
		t.post(func() {
			if now, err := t.sys.GetRegs(tid); err != nil || now != regs {
				return // killed meanwhile
			}
			if stack != nil && t.growStack(tid, sp, stack) == nil {
				arch.SetSP(&regs, sp)
				_ = t.sys.SetRegs(tid, &regs)
			}
			t.leave(tid)
		})
	}()
}

// leave detaches from a process in its exec stop, unless its calls need the tracer.
func (t *Tracer) leave(tid int) {
	if t.calls != nil {
		t.resume(tid, 0)
		return
	}
	p := t.movingOf(tid)
	t.detach(tid)
	if p != nil {
		t.executed(p)
		t.reported(p, tid)
	}
}

// executableOf returns "" for a process that has ended, or may not be inspected.
func executableOf(tid int) string {
	exe, _ := os.Readlink(procfs.Path(tid, "exe"))
	return exe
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
// if arguments and environment stay, and for programs whose memory cannot be read.
//
// The stack begins with argc, the pointers of argv and of envp, each followed by 0, and the auxiliary vector
// (System V ABI, "Initial Process Stack"). The copy goes below that, and its new strings between the two.
func (t *Tracer) overruledStack(tid int, regs *kernel.Regs, argv, newArgv, env, newEnv []string) (sp uint64, stack []byte) {
	const alignment = 16
	if newArgv == nil && newEnv == nil || !arch.Native(regs) {
		return 0, nil
	}
	envp := 1 + len(argv) + 1
	old := make([]uint64, envp+len(env)+1)
	auxv, err := procfs.Read(tid, "auxv")
	if err != nil || t.sys.ReadMem(tid, arch.SP(regs), kernel.Bytes(old)) != nil || old[0] != uint64(len(argv)) {
		return 0, nil
	}
	below := arch.SP(regs)
	var texts []byte
	pointers := func(wanted, given []string, at []uint64) (list []uint64) {
		if wanted == nil {
			return at
		}
		for _, entry := range wanted {
			if i := slices.Index(given, entry); i >= 0 && !slices.Contains(list, at[i]) {
				list = append(list, at[i])
				continue
			}
			texts = append([]byte(entry+"\x00"), texts...)
			list = append(list, below-uint64(len(texts)))
		}
		return append(list, 0)
	}
	args := pointers(newArgv, argv, old[1:envp])
	vectors := slices.Concat([]uint64{uint64(len(args) - 1)}, args, pointers(newEnv, env, old[envp:]))
	stack = slices.Concat(kernel.Bytes(vectors), auxv)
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
