package restores

import (
	"os"
	"os/exec"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause"
)

// ok wants a command of the first process to succeed.
func (p *puppet) ok(verb string, args ...int) {
	p.t.Helper()
	p.run([]command{{0, verb, args, "ok"}})
}

// Sites, systemd and containers put everything under a seccomp filter.
func TestInheritedFilter(t *testing.T) {
	const programEnv = "LAM_TEST_PUPPET"
	if program := os.Getenv(programEnv); program != "" {
		p := start(t, program, pause.BackingCopy, true)
		p.ok("thread")
		p.checkpoint()
		p.ok("join")
		must(t, p.rollBack())
		p.ok("join")
		p.restart()
		p.ok("join")
		return
	}
	program := build(t)
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), program, strconv.Itoa(unix.SYS_SWAPON), self, "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), programEnv+"="+program)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// Some filters hide clone3, and RHEL 8 lacks it.
func TestEndedThreadWithoutClone3(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, string(kernel.CloneSetTID))
	p := start(t, build(t), pause.BackingCopy, true)
	p.ok("thread")
	p.checkpoint()
	p.ok("join")
	must(t, p.rollBack())
	p.ok("join")
	p.restart()
	p.ok("join")
}

// System V ids come back where nobody may choose them: of later rounds, beyond the first 64, and around older ones.
func TestSegmentIDsWithoutNextID(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, string(kernel.IPCNextID))
	p := start(t, build(t), pause.BackingCopy, true)
	p.ok("segments", 5, 2)
	for range 3 {
		p.ok("segments", 50, 99)
	}
	p.ok("segments", 200, 33)
	p.ok("segments", 70, 2)
	p.checkpoint()
	p.restart()
	p.ok("only-those")
}

// Shared memory comes back although no process may write to it at the checkpoint.
func TestProtectedSharedMemory(t *testing.T) {
	program := build(t)
	for name, kind := range map[string]int{"System V": segment, "anonymous": sharedAnon} {
		t.Run(name, func(t *testing.T) {
			p := start(t, program, pause.BackingCopy, true)
			p.ok("map", 0, 2, kind, readWrite, 1)
			p.ok("write", 0, 2, 7)
			p.ok("protect", 0, 1, unix.PROT_NONE)
			p.ok("protect", 1, 1, unix.PROT_READ)
			p.checkpoint()
			for _, back := range []func(){func() { must(t, p.rollBack()) }, p.restart} {
				p.ok("protect", 0, 2, readWrite)
				p.ok("write", 0, 2, 8)
				back()
				if got, want := p.do(0, "memory"), "0:---s:7,0 1:r--s:7,0"; got != want {
					t.Errorf("%s, want %s", got, want)
				}
			}
			p.ok("protect", 0, 2, readWrite)
		})
	}
}

// A segment keeps permissions that would not let its owner attach it as it is attached.
func TestReadOnlySegment(t *testing.T) {
	p := start(t, build(t), pause.BackingCopy, true)
	p.ok("map", 0, 1, segment, readWrite, 0)
	p.ok("write", 0, 1, 7)
	p.ok("chmod", 0o600, 0o400)
	p.checkpoint()
	for _, back := range []func(){func() { must(t, p.rollBack()) }, p.restart} {
		p.ok("write", 0, 1, 8)
		p.ok("unmap", 0, 1)
		back()
		if got, want := p.do(0, "memory"), "0:rw-s:7,0"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
		p.ok("chmod", 0o400, 0o400)
	}
}

// The kernel grants more memory than the machine has, but only piece by piece.
func TestMappingLargerThanMemory(t *testing.T) {
	var machine unix.Sysinfo_t
	must(t, unix.Sysinfo(&machine))
	half := int((machine.Totalram+machine.Totalswap)*uint64(machine.Unit)>>18) / 2 //nolint:gosec // in units
	p := start(t, build(t), pause.BackingCopy, true)
	for i := range 3 {
		if reply := p.do(0, "map", 8*slot+i*half, half, anon, readWrite, 0); reply != "ok" {
			t.Skipf("memory is not overcommitted here: %s", reply)
		}
	}
	p.checkpoint()
	p.restart()
	p.ok("protect", 8*slot, 3*half, unix.PROT_READ)
}

// Memory stays incremental when it is replaced by a mapping at the same address, whichever way writes are found.
func TestLaterImagesHoldOnlyChanges(t *testing.T) {
	if !kernel.PagemapScan.Available() {
		t.Skip("no PAGEMAP_SCAN")
	}
	const units = 1000
	for _, program := range []string{build(t), build(t, "-DHIDDEN_MREMAP")} {
		p := start(t, program, pause.BackingCopy, true)
		p.ok("map", 2*units, units, anon, readWrite, 0) // tracking pauses for a program that writes all its memory
		p.ok("write", 2*units, units/2, 1)
		for value := range 2 {
			p.ok("map", 0, units, anon, readWrite, 0)
			p.ok("write", 0, units, value+1)
			p.checkpoint()
			p.ok("write", 0, 1, 9)
			if p.checkpoint(); p.written.NewBytes > units*4096/4 {
				t.Errorf("epoch %d has %d new bytes", p.epoch, p.written.NewBytes)
			}
		}
	}
}
