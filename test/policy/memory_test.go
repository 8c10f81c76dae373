package policy

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// memoryWriters has the functions that write another process's memory, as PACKAGE.FUNCTION, with what they write.
func memoryWriters() map[string]string {
	return map[string]string{
		// The means.
		"kernel.WriteMem":   "wraps process_vm_writev",
		"kernel.WriteMemV":  "wraps process_vm_writev",
		"ptrace.WriteMem":   "forwards to package kernel",
		"ptrace.WriteMemV":  "forwards to package kernel",
		"ptrace.WriteForce": "forwards to package kernel",
		"ptrace.OpenMem":    "opens /proc/PID/mem for WriteForce",
		"intercept.Write":   "serves the handlers of system calls",

		// Saved state.
		"process.write":        "pages of a checkpoint",
		"process.writeChanged": "pages of a checkpoint that the process may not write",
		"process.empty":        "the head of an AIO ring, to discard its events",
		"process.put":          "the saved events of an AIO ring",
		"process.redirect":     "the saved vDSO, with jumps to this kernel's",
		"process.makeThread":   "a thread's id, at the address that the thread gave the kernel for it",
		"migrate.write":        "pages that a live migration has sent",
		"migrate.fillSegment":  "the saved contents of a System V segment",
		"object.RollBack":      "the saved contents of shared memory",
		"object.zero":          "zeros where shared memory had a hole at the checkpoint",
		"placement.KeepSmall":  "a zero in a new process, to fault in a small page",

		// Code and data of lampause.
		"ptrace.ensureStub":         "the code that runs injected calls",
		"ptrace.writeBatch":         "injected calls and their arguments",
		"ptrace.dial":               "the data of an injected call",
		"ptrace.LoadXState":         "code that loads the vector registers, and their values",
		"ptrace.detourPage":         "the code that continues an interrupted call",
		"ptrace.Step":               "the same code, in a page that it has just mapped",
		"ptrace.placeDetourCode":    "the same code, in padding if no page can be mapped",
		"ptrace.writeRemainderCode": "the code that finishes a partial transfer",
		"ptrace.writeStruct":        "stack frames for those two kinds of code",

		// What the kernel would write for a system call.
		"stat.writeStatus":         "the result of stat",
		"times.reply":              "the result of a call that reads CPU time",
		"times.addTimes":           "the resource usage that wait4 and waitid return",
		"witness.hideEntries":      "the result of getdents64",
		"ids.getgroups":            "the result of getgroups",
		"ids.getACL":               "the result of getxattr",
		"addresses.writeAddress":   "the address of a socket",
		"addresses.tellAddress":    "the address of an interface",
		"addresses.tellFlags":      "its flags",
		"addresses.listAddresses":  "the result of SIOCGIFCONF",
		"addresses.receiveMessage": "a datagram",
		"addresses.transferAll":    "the lengths of several",
		"addresses.receiveRouting": "a reply of netlink",
		"sigtrace.growStack":       "the initial stack after execve, with overruled MPI settings",
	}
}

// TestMemoryWritersAreListed: lampause restores a program's memory, answers its system calls and injects calls of
// its own. It never edits the program's data.
func TestMemoryWritersAreListed(t *testing.T) {
	listed := except(memoryWriters())
	defer listed.check(t)
	hasCalls := map[string]bool{"intercept": true}
	for _, f := range source(t) {
		if _, ok := f.imports()[module+"intercept"]; ok {
			hasCalls[f.pkg] = true
		}
	}
	for _, d := range productDeclarations(t) {
		if writesMemory(d.node, hasCalls[d.file.pkg]) && !listed.has(d.name) {
			t.Errorf("%s writes a process's memory: add %q to memoryWriters, and say what it writes", d.file.at(d.node.Pos()), d.name)
		}
	}
}

var memoryWrite = regexp.MustCompile(`^(WriteMemV?|WriteForce|ProcessVMWritev|SYS_PROCESS_VM_WRITEV|PtracePoke.*|PTRACE_POKE.*)$`)

// writesMemory goes by names. In a package that hasCalls of package intercept, a method Write with two arguments
// is taken for that of intercept.Call.
func writesMemory(decl ast.Node, hasCalls bool) (writes bool) {
	var namesMem, opensForWriting bool
	for n := range ast.Preorder(decl) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			writes = writes || memoryWrite.MatchString(n.Sel.Name)
			opensForWriting = opensForWriting || n.Sel.Name == "O_RDWR" || n.Sel.Name == "O_WRONLY"
		case *ast.BasicLit:
			namesMem = namesMem || n.Value == `"mem"` || strings.HasSuffix(n.Value, `/mem"`)
		case *ast.CallExpr:
			receiver, ok := strings.CutSuffix(expression(n.Fun), ".Write")
			writes = writes || hasCalls && ok && len(n.Args) == 2 && !slices.Contains([]string{"unix", "syscall"}, receiver)
		}
	}
	return writes || namesMem && opensForWriting
}

// declaration is a function, constant or variable at the top level of a file.
type declaration struct {
	name string // PACKAGE.NAME, which stays when files and packages move
	node ast.Node
	file *file
}

// productDeclarations returns the declarations outside of tests and their support.
func productDeclarations(t *testing.T) (all []declaration) {
	t.Helper()
	for _, f := range source(t) {
		if f.test || under(f.pkg, "test") {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			var name *ast.Ident
			switch n := n.(type) {
			case *ast.FuncDecl:
				name = n.Name
			case *ast.ValueSpec:
				name = n.Names[0]
			default:
				return true
			}
			all = append(all, declaration{f.ast.Name.Name + "." + name.Name, n, f})
			return false
		})
	}
	return all
}
