package witness_test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/progtest"
)

// TestOnce: no call is made twice, whatever signals come, and processes that are killed in the
// middle of theirs leave a witness that answers the others.
func TestOnce(t *testing.T) {
	prog := progtest.Build(t, "testdata/once.c")
	for _, how := range []string{"signals", "kill"} {
		t.Run(how, func(t *testing.T) {
			p := newPod(t, t.TempDir(), true)
			p.order(witness.Order{Op: witness.Begin, Epoch: 1})
			if said := p.run(prog, how); said != "" {
				t.Error(said)
			}
		})
	}
}

// TestStorm: files are again as they were in the middle of a storm of four programs, or of
// one that makes all its calls itself.
func TestStorm(t *testing.T) {
	prog := progtest.Build(t, "testdata/storm.c")
	for seed := range 6 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			p := newPod(t, t.TempDir(), true)
			var all []pid1.Process
			if seed%3 == 2 {
				all = append(all, p.start(prog, strconv.Itoa(seed), "1000000", "alone"))
			}
			for i := range 4 {
				if seed%3 != 2 {
					all = append(all, p.start(prog, strconv.Itoa(10*seed+i), "1000000"))
				}
			}
			if seed%3 != 2 { // an older journal holds files by a link, which journal.Note takes for another name
				p.order(witness.Order{Op: witness.Begin, Epoch: 1})
			}
			time.Sleep(200 * time.Millisecond) // any moment will do
			p.stop(all)
			p.order(witness.Order{Op: witness.Begin, Epoch: 2, Writers: p.writers(all)})
			want := tree(t, p.dir)
			for _, x := range all {
				if err := unix.Kill(x.Outer, unix.SIGCONT); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(200 * time.Millisecond) // as above
			p.stop(all)
			if tree(t, p.dir) == want {
				t.Error("nothing was changed")
			}
			if a := p.order(witness.Order{Op: witness.Back, Epoch: 2, Claim: "test"}); slices.ContainsFunc(a.Notes, ofOthers) {
				t.Error(a.Notes)
			}
			if got := tree(t, p.dir); got != want || want == "" {
				t.Error(differences(want, got))
			}
		})
	}
}

// A rare moment of a storm: at the epoch a file is open under a name that is gone, and has another.
func TestOpenUnderARemovedName(t *testing.T) {
	p := newPod(t, t.TempDir(), true)
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	all := []pid1.Process{p.start(progtest.Build(t, "testdata/relinked.c"))}
	p.awaitStop(all)
	p.order(witness.Order{Op: witness.Begin, Epoch: 2, Writers: p.writers(all)})
	want := tree(t, p.dir)
	if err := unix.Kill(all[0].Outer, unix.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if status, err := p.Wait(t.Context(), all[0].Inner); err != nil || status != 0 {
		t.Fatalf("status %#x, %v", uint32(status), err)
	}
	p.order(witness.Order{Op: witness.Back, Epoch: 2, Claim: "test"})
	if got := tree(t, p.dir); got != want {
		t.Error(differences(want, got))
	}
}

// ofOthers reports whether a note is of a file with a name. One without, which a program cuts by a
// descriptor, is only named, not kept.
func ofOthers(note string) bool { return !strings.Contains(note, "/"+journal.PlacePrefix) }

// stop makes programs stand still, and waits until they do.
func (p *pod) stop(all []pid1.Process) {
	p.t.Helper()
	for _, x := range all {
		if err := unix.Kill(x.Outer, unix.SIGSTOP); err != nil {
			p.t.Fatal(err)
		}
	}
	p.awaitStop(all)
}

func (p *pod) awaitStop(all []pid1.Process) {
	p.t.Helper()
	for _, x := range all {
		for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
			st, err := procfs.ReadStat(x.Outer)
			if err != nil || st.State == 'Z' || time.Now().After(deadline) {
				p.t.Fatalf("%+v does not stop: %+v %v", x, st, err)
			}
			if ptrace.GroupStopped(x.Outer) {
				break
			}
		}
	}
}

// writers lists what programs have open for writing.
func (p *pod) writers(all []pid1.Process) (out []witness.Writer) {
	p.t.Helper()
	for _, x := range all {
		for fd := 3; fd < 1024; fd++ { // files that are open for update have high numbers
			info, err := procfs.ReadFDInfo(x.Outer, fd)
			if err != nil || info.Flags&unix.O_ACCMODE == unix.O_RDONLY {
				continue
			}
			out = append(out, witness.Writer{PID: x.Inner, FD: fd, Append: info.Flags&unix.O_APPEND != 0, Update: info.Flags&unix.O_ACCMODE == unix.O_RDWR, Lowest: fd, Highest: fd})
		}
	}
	return out
}

// tree describes all below a directory, a line for each name.
func tree(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		st := *info.Sys().(*syscall.Stat_t)
		if info.IsDir() || st.Size == 0 {
			st.Ino = 0 // these may have been made anew: see journal/DESIGN.md
		}
		fmt.Fprintf(&out, "%s %v, %d links, inode %d", strings.TrimPrefix(path, dir), info.Mode(), st.Nlink, st.Ino)
		switch {
		case info.Mode().IsRegular():
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			fmt.Fprintf(&out, ", %d bytes, %x, %v", len(b), sha256.Sum256(b), info.ModTime())
		case info.Mode()&fs.ModeSymlink != 0:
			to, _ := os.Readlink(path)
			out.WriteString(" -> " + to)
		}
		out.WriteString("\n")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}
