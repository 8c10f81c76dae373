package filesys

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestKinds(t *testing.T) {
	const zfs Kind = 0x2fc12fc1
	for k, want := range map[Kind]string{Tmpfs: `true true ""`, Overlay: `true false ""`, NFS: `false false "NFS"`, zfs: `false false ""`, KindOf(-1): `false false ""`} {
		if got := fmt.Sprintf("%v %v %q", k.Local(), k.InMemory(), k.NetworkName()); got != want {
			t.Errorf("%#x: local, in memory, name: %s, want %s", k, got, want)
		}
	}
	if dir, fs, err := Nearest("/proc/not/there"); dir != "/proc" || fs.Kind != unix.PROC_SUPER_MAGIC || err != nil {
		t.Errorf("nearest: %s, %+v, %v", dir, fs, err)
	}
	if _, _, err := Nearest("/dev/null/x"); !errors.Is(err, unix.ENOTDIR) {
		t.Errorf("below a device: %v", err)
	}
}

// Links are followed on request only, with handles and in /proc, which has none.
func TestIdentify(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Symlink(".", dir+"/link"))
	of := func(name string, flags int) string {
		id, err := Identify(unix.AT_FDCWD, name, flags)
		must(t, err)
		return fmt.Sprint(id)
	}
	for _, link := range []string{dir + "/link", "/proc/self"} {
		if own, followed, target := of(link, 0), of(link, unix.AT_SYMLINK_FOLLOW), of(link+"/.", 0); own == target || followed != target {
			t.Errorf("%s is %s, leads to %s, and its target is %s", link, own, followed, target)
		}
	}
}

// Overwriting stands in for a hole where the file system cannot punch one.
func TestOverwriteData(t *testing.T) {
	const far = 4 << 20
	f, err := os.Create(t.TempDir() + "/sparse")
	must(t, err)
	defer f.Close()
	for _, at := range []int64{0, far} {
		_, err := f.WriteAt([]byte("abcd"), at)
		must(t, err)
	}
	must(t, overwriteData(int(f.Fd()), 2, far+2))
	got, err := os.ReadFile(f.Name())
	must(t, err)
	if string(got) != "ab"+strings.Repeat("\x00", far)+"cd" {
		t.Errorf("%d bytes; without zeros: %q", len(got), bytes.ReplaceAll(got, []byte{0}, nil))
	}
}
