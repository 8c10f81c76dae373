package procfs

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Map is one line of /proc/PID/maps. Flags are the VmFlags of smaps; they and the sizes are unset when
// smaps was not read.
type Map struct {
	kernel.Range
	Prot   uint32 // PROT_*
	Shared bool
	Offset uint64
	Dev    uint64 // as st_dev
	Ino    uint64
	Path   string   // unescaped; with " (deleted)" cut off
	Gone   bool     // the path ended in " (deleted)", or IsHidden
	Flags  []string // "rd", "gd", "nh", ...
	Swap   uint64   // bytes in swap; of a shared mapping of tmpfs, those of the file

	LazyFree     uint64 // bytes given up with MADV_FREE
	PrivateClean uint64 // bytes that are neither dirty nor shared
}

// HasFlag reports whether VmFlags contain name.
func (m *Map) HasFlag(name string) bool { return slices.Contains(m.Flags, name) }

// Special reports whether m is a mapping that the kernel itself placed:
// [vdso], [vvar], [vvar_vclock], [vsyscall].
func (m *Map) Special() bool {
	switch m.Path {
	case "[vdso]", "[vvar]", "[vvar_vclock]", "[vsyscall]":
		return true
	}
	return false
}

// AIOPath is the Path of the ring of a context of io_setup(2).
const AIOPath = "/[aio]"

// Maps reads /proc/PID/maps.
func Maps(pid int) ([]Map, error) {
	return readMaps(pid, "maps")
}

// SMaps reads /proc/PID/smaps, which also has the VmFlags; it walks the page
// tables and costs milliseconds per GB.
func SMaps(pid int) ([]Map, error) {
	return readMaps(pid, "smaps")
}

func readMaps(pid int, name string) ([]Map, error) {
	maps, err := parsed(pid, name, ParseMaps)
	if err == nil {
		rename(pid, maps)
	}
	return maps, err
}

// ParseMaps parses the text of /proc/PID/maps or smaps.
//
// Expected errors: one that quotes the line that is not understood.
func ParseMaps(text []byte) ([]Map, error) {
	out := slices.Grow([]Map(nil), bytes.Count(text, []byte("p "))+bytes.Count(text, []byte("s "))) // "r-xp 0000"
	for line := range bytes.SplitSeq(text, []byte("\n")) {
		if len(line) == 0 {
			continue
		}
		if line[0] >= 'A' && line[0] <= 'Z' { // a line of smaps: "Rss: ..."
			if len(out) > 0 && !out[len(out)-1].parseDetail(line) {
				return nil, fmt.Errorf("maps line %q: not understood", line)
			}
			continue
		}
		m, err := parseMapLine(string(line))
		if err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	return out, nil
}

// parseDetail takes a line of smaps, and reports whether it is well-formed.
func (m *Map) parseDetail(line []byte) bool {
	key, value, _ := bytes.Cut(line, []byte(":"))
	var size *uint64
	switch string(key) {
	case "VmFlags":
		m.Flags = strings.Fields(string(value))
	case "Swap":
		size = &m.Swap
	case "LazyFree":
		size = &m.LazyFree
	case "Private_Clean":
		size = &m.PrivateClean
	}
	if size == nil {
		return true
	}
	kb, err := strconv.ParseUint(string(bytes.TrimSpace(bytes.TrimSuffix(value, []byte("kB")))), 10, 54)
	*size = kb << 10
	return err == nil
}

// parseMapLine parses "start-end perms offset major:minor inode   path".
func parseMapLine(line string) (Map, error) {
	bad := func() (Map, error) { return Map{}, fmt.Errorf("maps line %q: not understood", line) }
	var m Map
	var f [5]string
	rest := line
	for i := range f {
		rest = strings.TrimLeft(rest, " ")
		f[i], rest, _ = strings.Cut(rest, " ")
	}
	lo, hi, ok := strings.Cut(f[0], "-")
	if !ok || len(f[1]) != 4 {
		return bad()
	}
	major, minor, ok := strings.Cut(f[3], ":")
	if !ok {
		return bad()
	}
	var errs [6]error
	var maj, mnr uint64
	m.Start, errs[0] = strconv.ParseUint(lo, 16, 64)
	m.End, errs[1] = strconv.ParseUint(hi, 16, 64)
	m.Offset, errs[2] = strconv.ParseUint(f[2], 16, 64)
	maj, errs[3] = strconv.ParseUint(major, 16, 32)
	mnr, errs[4] = strconv.ParseUint(minor, 16, 32)
	m.Ino, errs[5] = strconv.ParseUint(f[4], 10, 64)
	if cmp.Or(errs[:]...) != nil || m.Start >= m.End {
		return bad()
	}
	for i, bit := range []struct {
		char byte
		prot uint32
	}{{'r', unix.PROT_READ}, {'w', unix.PROT_WRITE}, {'x', unix.PROT_EXEC}} {
		switch f[1][i] {
		case bit.char:
			m.Prot |= bit.prot
		case '-':
		default:
			return bad()
		}
	}
	m.Shared = f[1][3] == 's'
	m.Dev = unix.Mkdev(uint32(maj), uint32(mnr))
	m.Path = unescape(strings.TrimLeft(rest, " "))
	m.Path, m.Gone = CutDeleted(m.Path)
	return m, nil
}
