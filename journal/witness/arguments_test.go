package witness_test

import (
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/progtest"
)

// The memory of testdata/anycall.c: a page with words from the input, and one with names. Nothing follows it.
const (
	wordsAt   = 0x100000
	namesAt   = wordsAt + 4096
	memoryEnd = namesAt + 4096
	wordCount = 32
)

// signature is a call, with a letter for each argument: descriptor (d or o), name, pointer, flags (f or l), integer, the mode
// of mknod, and the name, value and size of an extended attribute.
type signature struct {
	nr   uint64
	args string
}

func signatures() []signature {
	return []signature{
		{unix.SYS_SENDMSG, "dpf"},
		{arch.SysUtimes, "np"},
		{arch.SysOpen, "nfi"},
		{unix.SYS_OPENAT, "dnfi"},
		{unix.SYS_OPENAT2, "dnpi"},
		{arch.SysCreat, "ni"},
		{arch.SysRename, "nn"},
		{unix.SYS_RENAMEAT2, "dndnf"},
		{arch.SysUnlink, "n"},
		{unix.SYS_UNLINKAT, "dnf"},
		{arch.SysRmdir, "n"},
		{arch.SysLink, "nn"},
		{unix.SYS_LINKAT, "dndnl"},
		{unix.SYS_SYMLINKAT, "ndn"},
		{unix.SYS_MKDIRAT, "dni"},
		{unix.SYS_MKNODAT, "dnmi"},
		{unix.SYS_BIND, "dpi"},
		{unix.SYS_TRUNCATE, "ni"},
		{unix.SYS_FTRUNCATE, "di"},
		{unix.SYS_FALLOCATE, "dfii"},
		{arch.SysChmod, "nf"},
		{unix.SYS_FCHMOD, "df"},
		{unix.SYS_FCHMODAT2, "dnff"},
		{arch.SysLchown, "nii"},
		{unix.SYS_FCHOWN, "dii"},
		{unix.SYS_FCHOWNAT, "dniif"},
		{arch.SysUtime, "np"},
		{arch.SysFutimesat, "dnp"},
		{unix.SYS_UTIMENSAT, "dnpf"},
		{unix.SYS_SETXATTR, "nxvsf"},
		{unix.SYS_FSETXATTR, "oxvsf"},
		{unix.SYS_SETXATTRAT, "dnfxpi"},
		{unix.SYS_LGETXATTR, "nxps"},
		{unix.SYS_FGETXATTR, "oxps"},
		{unix.SYS_GETXATTRAT, "dnfxpi"},
		{unix.SYS_LREMOVEXATTR, "nx"},
		{unix.SYS_IO_SUBMIT, "iip"},
		{unix.SYS_WRITE, "dpi"},
		{unix.SYS_WRITEV, "dpi"},
		{unix.SYS_PWRITE64, "dpii"},
		{unix.SYS_PWRITEV2, "dpiiif"},
		{unix.SYS_SENDFILE, "ddpi"},
		{unix.SYS_COPY_FILE_RANGE, "dpdpif"},
		{unix.SYS_IOCTL, "dip"},
		{unix.SYS_DUP3, "ddf"},
		{unix.SYS_PIDFD_GETFD, "ddf"},
		{unix.SYS_RT_SIGACTION, "ippi"},
		{arch.SysStat, "np"},
		{arch.SysLstat, "np"},
		{unix.SYS_FSTAT, "dp"},
		{unix.SYS_NEWFSTATAT, "dnpf"},
		{unix.SYS_STATX, "dnffp"},
	}
}

const (
	minusOne = math.MaxUint64
	rights   = unix.SOL_SOCKET | unix.SCM_RIGHTS<<32
)

// oddValues returns the memory with the names, and what each kind of argument can be. No value holds a
// slash or a dot, so no call leaves its directory; none makes a device or a FIFO, or fills the disk.
func oddValues() (names []byte, values map[rune][]uint64) {
	values = map[rune][]uint64{
		'd': {5, 920, 3, 4, 7, 921, 1<<32 + unix.AT_FDCWD, minusOne + 1 + unix.AT_FDCWD, minusOne, 1<<62 | 920},
		'o': {3, 4, 5, 7, 920, 921}, // some kernels take AT_FDCWD for a descriptor here
		'p': {wordsAt, wordsAt + 56, wordsAt + 128, memoryEnd - 8, 0, minusOne, minusOne - 7},
		'f': {0, 1, 2, 3, 0o101, 0o302, 0o1002, 0o2001, 0x100, 0x200, 0x400, 0x1000, unix.O_TMPFILE | 2, 0o700, 1 << 31, 1<<62 | 2},
		'l': {0, 0x400, 0x100, 1<<62 | 2}, // AT_EMPTY_PATH is only for a file's opener, which may be a worker
		'i': {0, 1, 2, 8, 16, 20, 22, 24, 36, 920, 1025, 65534, 65537, 1 << 61, 1<<62 | 1, math.MaxInt64, 1 << 63, minusOne},
		'm': {0o600, unix.S_IFREG | 0o600, unix.S_IFSOCK, unix.S_IFDIR, 1<<62 | 0o600},
		'n': {0, minusOne, memoryEnd - 1},
		'x': {memoryEnd - 1},
		'v': {memoryEnd - 8},
		's': {44, 44, 44, 43, 3, 0, 65537, minusOne},
	}
	add := func(kind rune, text string) {
		values[kind] = append(values[kind], namesAt+uint64(len(names)))
		names = append(append(names, text...), 0)
	}
	for _, name := range []string{"f", "f", "d", "d/f", "link", "new", "new/", "f/", ".", "", "loop", strings.Repeat("x", 256)} {
		add('n', name)
	}
	for _, name := range []string{"user.a", "system.posix_acl_access", "system.posix_acl_default"} {
		add('x', name)
	}
	acl, _ := binary.Append(nil, binary.LittleEndian, []uint32{2, 7<<16 | 1, 0, 7<<16 | 2, 4300, 4, 0, 7<<16 | 0x10, 0, 0x20, 0})
	add('v', string(acl))
	add('v', string(acl))
	values['w'] = slices.Concat(values['i'], values['p'], []uint64{rights, unix.AF_UNIX | 's'<<16, 920 | 920<<32})
	return append(names, strings.Repeat("x", 4096-len(names))...), values
}

// callList converts an input for testdata/anycall.c. Its first bytes choose the words of memory, and
// each seven after them a call and its arguments.
func callList(input []byte) []byte {
	names, values := oddValues()
	pick := func(kind rune, b byte) uint64 { return values[kind][int(b)%len(values[kind])] }
	out := make([]byte, 4096)
	for i, b := range input[:min(len(input), wordCount)] {
		binary.NativeEndian.PutUint64(out[8*i:], pick('w', b))
	}
	out = append(out, names...)
	for rest := input[min(len(input), wordCount):]; len(rest) >= 7; rest = rest[7:] {
		s := signatures()[int(rest[0])%len(signatures())]
		call := [7]uint64{s.nr}
		for i, kind := range s.args {
			call[i+1] = pick(kind, rest[i+1])
		}
		out, _ = binary.Append(out, binary.NativeEndian, call)
	}
	return out
}

// inputOf is the input for one call with the given words of memory.
func inputOf(call [7]byte, words ...uint64) []byte {
	_, values := oddValues()
	input := make([]byte, wordCount)
	for i, w := range words {
		input[i] = byte(slices.Index(values['w'], w))
	}
	return append(input, call[:]...)
}

// FuzzArguments: whatever its arguments are, a call has the result that it has without lampause.
func FuzzArguments(f *testing.F) {
	f.Add(inputOf([7]byte{0}, 0, 0, 0, 0, wordsAt+56, 22, 0, 22, rights, 920)) // sendmsg with a descriptor and a half
	f.Add(inputOf([7]byte{1, 3}, 1, 1<<61, 1, 0))                              // microseconds that overflow as nanoseconds
	random := rand.New(rand.NewPCG(1, 0))
	for range 20 {
		input := make([]byte, wordCount+7*100)
		for i := range input {
			input[i] = byte(random.Uint32())
		}
		f.Add(input)
	}
	prog := progtest.Build(f, "testdata/anycall.c")
	seen := newPod(f, f.TempDir(), true)
	var epoch job.Epoch
	f.Fuzz(func(t *testing.T, input []byte) {
		epoch++
		seen.t = t
		list, plain, dir := filepath.Join(t.TempDir(), "calls"), t.TempDir(), filepath.Join(seen.dir, strconv.FormatUint(uint64(epoch), 10))
		defer func() { _ = exec.Command("chmod", "-R", "u+rwx", plain, dir).Run() }() // for their removal
		if err := errors.Join(os.WriteFile(list, callList(input), 0o600), os.WriteFile(seen.out, nil, 0o600), makeFiles(plain), makeFiles(dir)); err != nil {
			t.Fatal(err)
		}
		want, err := exec.CommandContext(t.Context(), prog, list, plain).Output()
		seen.order(witness.Order{Op: witness.Begin, Epoch: 2 * epoch})
		if got := seen.run(prog, list, dir); err != nil || got != string(want) {
			t.Error(err, differences(string(want), got))
		}
		if a := seen.order(witness.Order{Op: witness.Begin, Epoch: 2*epoch + 1}); strings.Contains(strings.Join(a.Notes, ""), "not understood") {
			t.Errorf("%q", a.Notes)
		}
		seen.order(witness.Order{Op: witness.Drop, Epoch: 2*epoch + 1})
	})
}

// makeFiles gives the files a supplementary group if there is one, so that stat(2) is intercepted.
func makeFiles(dir string) error {
	if groups, _ := os.Getgroups(); len(groups) > 0 {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chown(dir, -1, slices.Max(groups)), os.Chmod(dir, 0o700|os.ModeSetgid)); err != nil {
			return err
		}
	}
	return errors.Join(os.MkdirAll(dir+"/d", 0o700), os.WriteFile(dir+"/f", []byte("old"), 0o600), os.WriteFile(dir+"/d/f", []byte("old"), 0o600),
		os.Symlink("f", dir+"/link"), os.Symlink("loop", dir+"/loop"))
}

// TestSignalsToInit: a program cannot make init abort.
func TestSignalsToInit(t *testing.T) {
	p := newPod(t, t.TempDir(), true)
	p.run("/bin/sh", "-c", `for s in ABRT BUS FPE ILL SEGV 16 SYS TRAP QUIT; do kill -$s 1; done`)
	if got := p.run("/bin/sh", "-c", "echo alive >file; cat file"); got != "alive\n" {
		t.Errorf("%q", got)
	}
}
