package restores

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause"
)

const hugeUnits = 8

// kilobytes returns a size that smaps has for the mapping that begins at a unit.
func (p *puppet) kilobytes(unit int, field string) int {
	p.t.Helper()
	text, err := procfs.Read(p.pid, "smaps")
	must(p.t, err)
	found := regexp.MustCompile(fmt.Sprintf(`(?ms)^%x-.*?^%s: *(\d+)`, 0x300000000000+unit<<18, field)).FindSubmatch(text)
	if found == nil {
		p.t.Fatalf("no %s of unit %d in\n%s", field, unit, text)
	}
	kb, err := strconv.Atoi(string(found[1]))
	must(p.t, err)
	return kb
}

// Huge pages come back, also those with few data or none, and sparse memory does not become any.
func TestHugePagesComeBack(t *testing.T) {
	if mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled"); !regexp.MustCompile(`\[(always|madvise)]`).Match(mode) {
		t.Skip("no transparent huge pages")
	}
	program := build(t)
	for _, standby := range []bool{false, true} {
		for try := 1; ; try++ {
			before := collapsed()
			grown := restartHugePages(t, program, standby)
			if grown == 0 {
				break
			}
			if try == 5 || collapsed() == before { // else khugepaged may have done it, as it would to the original
				t.Fatalf("standby %v: sparse memory has grown by %d kB", standby, grown)
			}
		}
	}
}

// collapsed returns the kernel's count of the huge pages that it has made from small ones.
func collapsed() string {
	text, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/khugepaged/pages_collapsed")
	return string(text)
}

// restartHugePages returns by how many kilobytes sparse memory has grown.
func restartHugePages(t *testing.T, program string, standby bool) int {
	t.Helper()
	const huge, sparse, units = 0, 4 * slot, 4 * hugeUnits
	p := start(t, program, pause.BackingCopy, true)
	p.ok("map", huge, units, anon, readWrite, 0)
	p.ok("advise", huge, units, unix.MADV_HUGEPAGE)
	p.ok("write", huge, units, 7)
	p.ok("write", huge+hugeUnits, hugeUnits, 0)
	p.ok("map", sparse, units, anon, readWrite, 0)
	p.ok("advise", sparse, units, unix.MADV_NOHUGEPAGE)
	p.ok("write", sparse, units, 7)
	p.ok("advise", sparse, units, unix.MADV_HUGEPAGE)
	if p.kilobytes(huge, "AnonHugePages") != units<<8 {
		t.Skip("the kernel has no huge pages to give")
	}
	contents := p.do(0, "memory")
	if standby {
		p.keepStandby()
	}
	p.checkpoint()
	p.checkpoint()
	p.restart()
	if got := p.kilobytes(huge, "AnonHugePages"); got != units<<8 {
		t.Errorf("standby %v: %d kB are in huge pages, want %d", standby, got, units<<8)
	}
	grown := p.kilobytes(sparse, "Rss") - 4*units
	if got := p.do(0, "memory"); got != contents {
		t.Errorf("standby %v: memory is %s, want %s", standby, got, contents)
	}
	return grown
}
