package procfs

import (
	"bytes"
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
func (m *Map) HasFlag(name string) bool {
	for _, flag := range m.Flags {
		if flag == name { // inlined, this compares two bytes; slices.Contains would make a call
			return true
		}
	}
	return false
}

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
	last, path, gone := "", "", false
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
		m, name, ok := parseMapLine(line)
		if !ok {
			return nil, fmt.Errorf("maps line %q: not understood", line)
		}
		if string(name) != last { // the mappings of a file are consecutive
			last = string(name)
			path, gone = CutDeleted(unescape(last))
		}
		m.Path, m.Gone = path, gone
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
func parseMapLine(line []byte) (m Map, path []byte, ok bool) {
	ok = true
	hex := func(end byte) (n uint64) { // strconv would take most of the time
		i := 0
		for ; i < len(line) && line[i] != end; i++ {
			digit := line[i] - '0'
			if digit > 9 {
				digit = line[i] - 'a' + 10
				ok = ok && 'a' <= line[i] && line[i] <= 'f'
			}
			n = n<<4 | uint64(digit)
		}
		ok, line = ok && 0 < i && i <= 16, line[min(i+1, len(line)):]
		return n
	}
	m.Start, m.End = hex('-'), hex(' ')
	perms, line, _ := bytes.Cut(line, []byte(" "))
	m.Offset = hex(' ')
	m.Dev = unix.Mkdev(uint32(hex(':')), uint32(hex(' '))) //nolint:gosec // 12 and 20 bits
	inode, path, _ := bytes.Cut(line, []byte(" "))
	var err error
	if m.Ino, err = strconv.ParseUint(string(inode), 10, 64); err != nil || !ok || len(perms) != 4 || m.Start >= m.End {
		return m, nil, false
	}
	for i, bit := range []struct {
		char byte
		prot uint32
	}{{'r', unix.PROT_READ}, {'w', unix.PROT_WRITE}, {'x', unix.PROT_EXEC}} {
		switch perms[i] {
		case bit.char:
			m.Prot |= bit.prot
		case '-':
		default:
			return m, nil, false
		}
	}
	m.Shared = perms[3] == 's'
	return m, bytes.TrimLeft(path, " "), true
}
