package socket

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/formattest"
)

// gate is a hook that fails the n-th call, while it is open.
type gate struct {
	open   bool
	n      int
	failed bool
}

func (g *gate) hook(string, int) unix.Errno {
	if !g.open {
		return 0
	}
	if g.n--; g.n == 0 {
		g.failed = true
		return unix.EIO
	}
	return 0
}

// TestInstallFailures fails every call of an installation in turn, the
// injected ones as well; the next attempt succeeds and nothing is left behind.
func TestInstallFailures(t *testing.T) {
	sys, g := kernel.New(nil), &gate{}
	cat := exec.Command("cat")
	in, err := cat.StdinPipe()
	out, outErr := cat.StdoutPipe()
	formattest.Must(t, err, outErr, cat.Start())
	defer func() { formattest.Must(t, in.Close(), cat.Wait()) }()
	_, err = io.WriteString(in, "x")
	_, readErr := out.Read(make([]byte, 1)) // it has been loaded
	formattest.Must(t, err, readErr)
	tracer := ptrace.NewTracer(kernel.New(g.hook))
	defer func() { must(t, tracer.Close()) }()
	frozen, err := tracer.Freeze(testCtx(t), cat.Process.Pid)
	must(t, err)
	defer func() { must(t, frozen.Thaw(testCtx(t))) }()
	files := fdstore.New(sys)
	defer func() { must(t, files.Close()) }()
	var items []Item
	for _, fd := range []int{3, 4, 40} {
		f, err := files.Make(sys.Socket(-1, unix.AF_INET))
		must(t, err)
		items = append(items, Item{FD: fd, File: f})
	}
	must(t, Install(testCtx(t), frozen, files, items))
	before, errs := descriptors(t, cat.Process.Pid), 0
	for n := 1; n == 1 || g.failed; n++ {
		*g = gate{n: n, open: true}
		err := Install(testCtx(t), frozen, files, items)
		if g.open = false; err != nil {
			errs++
			must(t, Install(testCtx(t), frozen, files, items))
		}
		if after := descriptors(t, cat.Process.Pid); after != before {
			t.Fatalf("call %d failed: descriptors\n%s\nwere\n%s", n, after, before)
		}
	}
	if errs < 8 {
		t.Errorf("only %d calls failed", errs)
	}
}

// descriptors lists the numbers and kinds of a process' descriptors.
func descriptors(t testing.TB, pid int) string {
	t.Helper()
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	names, err := os.ReadDir(dir)
	must(t, err)
	var b strings.Builder
	for _, n := range names {
		link, err := os.Readlink(dir + "/" + n.Name())
		must(t, err)
		kind, _, _ := strings.Cut(link, "[")
		fmt.Fprintf(&b, "%s %s; ", n.Name(), kind)
	}
	return b.String()
}
