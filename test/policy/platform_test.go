package policy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// platformRules say where knowledge of the CPU, the kernel and /proc may stand. what is matched against
// selectors, literals and shifts as they are written, and home against the path of the file.
var platformRules = []struct {
	what, home *regexp.Regexp
	say        string
}{
	{
		regexp.MustCompile(`\.(R[a-d]x|R[sd]i|R[sbi]p|R[89]|R1[0-5]|Orig_rax|Eflags|[FG]s_base|[C-GS]s|PtraceRegs|PTRACE_[GS]ET(FP)?REGS)$`),
		amd64File, "registers belong in *_amd64.go; use internal/kernel/arch",
	},
	{
		regexp.MustCompile(`\.SYS_(ACCESS|AFS_SYSCALL|ALARM|ARCH_PRCTL|CHMOD|CHOWN|CREAT|CREATE_MODULE|DUP2|EPOLL_CREATE|EPOLL_CTL_OLD|EPOLL_WAIT|` +
			`EPOLL_WAIT_OLD|EVENTFD|FORK|FUTIMESAT|GETDENTS|GETPGRP|GETPMSG|GET_KERNEL_SYMS|GET_THREAD_AREA|INOTIFY_INIT|IOPERM|` +
			`IOPL|LCHOWN|LINK|LSTAT|MKDIR|MKNOD|MODIFY_LDT|OPEN|PAUSE|PIPE|POLL|PUTPMSG|QUERY_MODULE|READLINK|RENAME|RMDIR|` +
			`SECURITY|SELECT|SET_THREAD_AREA|SIGNALFD|STAT|SYMLINK|SYSFS|TIME|TUXCALL|UNLINK|UPROBE|URETPROBE|USELIB|USTAT|UTIME|` +
			`UTIMES|VFORK|VSERVER|_SYSCTL)$`),
		amd64File, "arm64 lacks this call; use internal/kernel/arch or *_amd64.go",
	},
	{
		regexp.MustCompile(`(?i)x86|amd64|^xsave\.|^cpuid\.|\.LoadXState$|^1 << 47$|^\[\]byte\{.*0x.., 0x|\\x0f\\x05`),
		amd64File, "machine code, layouts and names of x86 belong in *_amd64.go",
	},
	{
		regexp.MustCompile(`^unix\.(\w+_MAGIC|NameToHandleAt|SEEK_HOLE)$`),
		kernelFile, "use internal/kernel/filesys",
	},
	{
		regexp.MustCompile(`^(unix|syscall)\.Uname$|osrelease"$`),
		kernelFile, "use a kernel.Feature, or kernel.Release",
	},
	{
		regexp.MustCompile(`^"(/?proc\S*)?/(stat|status|children|mountinfo|mounts|fdinfo/\S*|schedstat|cpuinfo|boot_id|environ|net/tcp|[ug]id_map)"$`),
		kernelFile, "use internal/kernel/procfs",
	},
}

var (
	amd64File  = regexp.MustCompile(`_amd64\.go$`)
	kernelFile = regexp.MustCompile(`^internal/kernel/`)
)

// misplaced calls found for all that breaks platformRules in n, which is part of the file at path.
func misplaced(path string, n ast.Node, found func(at token.Pos, text, say string)) {
	ast.Inspect(n, func(n ast.Node) bool {
		text := spelling(n)
		for _, r := range platformRules {
			if text != "" && r.what.MatchString(text) && !r.home.MatchString(path) {
				found(n.Pos(), text, r.say)
			}
		}
		return true
	})
}

// spelling returns the text of a node that platformRules look at, "" for any other.
func spelling(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		return n.Value
	case *ast.SelectorExpr:
		return types.ExprString(n)
	case *ast.BinaryExpr:
		if n.Op == token.SHL {
			return types.ExprString(n)
		}
	case *ast.CompositeLit:
		if n.Type != nil && types.ExprString(n.Type) == "[]byte" {
			var all []string
			for _, e := range n.Elts {
				all = append(all, types.ExprString(e))
			}
			return "[]byte{" + strings.Join(all, ", ") + "}"
		}
	}
	return ""
}

// TestPlatformHasOnePlace: a port to another CPU only adds files, and nothing outside internal/kernel
// has its own idea of /proc, of file systems or of the kernel's version.
func TestPlatformHasOnePlace(t *testing.T) {
	ex := except(map[string]string{
		`journal/internal/access unix.SEEK_HOLE`:      "waits for a write; looks for no hole",
		`bench/scale "x86_64"`:                        "names a simulated machine",
		`lamd/doctor "/proc/self/status"`:             "quotes some lines for people",
		`pause/internal/memory "proc/self/mountinfo"`: "read from a tree that tests replace; procfs parses it",
	})
	defer ex.check(t)
	for _, f := range source(t) {
		if f.test || under(f.pkg, "test") {
			continue
		}
		misplaced(f.path, f.ast, func(at token.Pos, text, say string) {
			if !ex.has(f.pkg + " " + text) {
				t.Errorf("%s: %s: %s", f.at(at), text, say)
			}
		})
	}
}

// TestMisplaced shows that the rules catch what they should.
func TestMisplaced(t *testing.T) {
	for _, text := range []string{
		"th.Regs.Rip", "unix.SYS_OPEN", "unix.AUDIT_ARCH_X86_64", "1<<47 - 4096", "[]byte{0xb8, 34, 0x0f, 0x05}",
		"unix.NFS_SUPER_MAGIC", "unix.Uname(&u)", `"/proc/%d/stat"`, `dir + "/status"`,
	} {
		e, err := parser.ParseExpr(text)
		if err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]bool{"pause/a.go": true, "internal/kernel/a_amd64.go": false} {
			got := false
			misplaced(path, e, func(token.Pos, string, string) { got = true })
			if got != want {
				t.Errorf("%s in %s: misplaced %v, want %v", text, path, got, want)
			}
		}
	}
}

// TestOtherCPUIsRefused: the build ends with one message. Packages with x86 code add no errors of
// their own, as they depend on the one that fails.
func TestOtherCPUIsRefused(t *testing.T) {
	const arch = module + "internal/kernel/arch"
	forARM := func(args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Env = append(os.Environ(), "GOARCH=arm64", "CGO_ENABLED=0")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := forARM("build", arch); err == nil || !strings.Contains(out, "lampause_needs_GOARCH_amd64") {
		t.Errorf("build for arm64: %v: %s", err, out)
	}
	args := []string{"list", "-f", "{{.ImportPath}} {{.Deps}}"}
	for _, f := range source(t) {
		if amd64File.MatchString(f.path) && f.pkg != "internal/kernel/xsave" { // which only x86 code imports
			args = append(args, module+f.pkg)
		}
	}
	out, err := forARM(args...)
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for line := range strings.Lines(out) {
		if pkg, _, _ := strings.Cut(line, " "); !strings.Contains(line, arch) {
			t.Errorf("%s has x86 code but does not depend on %s", pkg, arch)
		}
	}
}
