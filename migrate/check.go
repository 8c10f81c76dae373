package migrate

import (
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
)

// Check reports why Restore would fail for a new image on every machine. It changes nothing. The processes
// may have run on, so a file that they have since written, replaced or removed is no obstacle: the rollback
// of files deals with that.
//
// Expected errors: one that names the obstacle.
func Check(m *image.Manifest) error {
	if err := checkManifest(m); err != nil {
		return err
	}
	for i := range m.Processes {
		if p := &m.Processes[i]; p.Exited == nil {
			if err := errors.Join(checkPermissions(m, p), checkInterpreter(p)); err != nil {
				return fmt.Errorf("process %d (%s): %w", p.PID, p.Comm, err)
			}
		}
	}
	return nil
}

// checkManifest is the part of Restore's checks that needs nothing but the manifest.
func checkManifest(m *image.Manifest) error {
	for i := range m.Processes {
		if err := process.CheckKnown(&m.Processes[i]); err != nil {
			return err
		}
	}
	for i := range m.Descriptions {
		d := &m.Descriptions[i]
		pid, tid, ok := threadOf(d)
		if p := m.Process(pid); ok && p != nil && !hasThread(p, tid) {
			return fmt.Errorf("%s is open, and belongs to a thread that has ended", d.Path)
		}
	}
	return nil
}

// checkPermissions finds files that p uses with a permission that has been withdrawn since it got them.
func checkPermissions(m *image.Manifest, p *image.Process) error {
	if p.ExeObject == 0 && denied(p, &p.Exe, unix.X_OK) {
		return fmt.Errorf("its program %s is no longer executable (chmod u+x)", p.Exe.Path)
	}
	for i := range m.Dirs {
		if dir := &m.Dirs[i]; dir.Path == p.Cwd && denied(p, dir, unix.X_OK) {
			return fmt.Errorf("its working directory %s can no longer be entered (chmod u+x)", dir.Path)
		}
	}
	seen := map[string]bool{}
	for i := range p.Maps {
		v := &p.Maps[i]
		if v.File == nil || v.Object != 0 && m.Objects[v.Object-1].Kind == image.ObjectDeleted { // a copy takes its place
			continue
		}
		opener := p
		if v.Object != 0 {
			opener = nil
		}
		if !seen[v.File.Path] && denied(opener, v.File, unix.R_OK) {
			return fmt.Errorf("it has mapped %s, which is no longer readable (chmod u+r)", v.File.Path)
		}
		if v.Shared && v.Prot&unix.PROT_WRITE != 0 && denied(opener, v.File, unix.W_OK) {
			return fmt.Errorf("it has mapped %s for writing, which is no longer writable (chmod u+w)", v.File.Path)
		}
		seen[v.File.Path] = true
	}
	return nil
}

// denied reports whether f is still at its path and refuses an access by the rebuilt process p, or by the
// caller if p is nil.
func denied(p *image.Process, f *image.MappedFile, access uint32) bool {
	var st unix.Stat_t
	if unix.Lstat(f.Path, &st) != nil || st.Dev != f.Dev || st.Ino != f.Ino {
		return false
	}
	if p != nil && int(st.Uid) == os.Geteuid() { // the supervisor of a pod has a capability that its ranks lack
		if r := p.Threads[0].Rights; r != nil && r.Bounding&(1<<unix.CAP_DAC_OVERRIDE) == 0 {
			return st.Mode>>6&access != access
		}
	}
	return errors.Is(unix.Access(f.Path, access), unix.EACCES)
}

// checkInterpreter finds a program whose dynamic loader was removed while it ran.
func checkInterpreter(p *image.Process) error {
	if p.ExeObject != 0 || p.Container != 0 || !slices.ContainsFunc(p.Maps, func(v image.Mapping) bool { return v.Gone != nil }) {
		return nil
	}
	f, err := os.Open(p.Exe.Path)
	if err != nil {
		return nil //nolint:nilerr // removed since the epoch
	}
	defer f.Close()
	loader := Interpreter(f)
	if _, err := os.Stat(loader); loader != "" && errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s cannot be executed again until its dynamic loader %s is put back", p.Exe.Path, loader)
	}
	return nil
}

// Interpreter returns the absolute path of the dynamic loader that the kernel needs when Restore executes
// a program; "" if there is none. Source: elf(5), PT_INTERP.
func Interpreter(program io.ReaderAt) string {
	f, err := elf.NewFile(program)
	if err != nil {
		return ""
	}
	for _, p := range f.Progs {
		if p.Type != elf.PT_INTERP {
			continue
		}
		b, err := io.ReadAll(io.LimitReader(p.Open(), unix.PathMax))
		if path, _, _ := strings.Cut(string(b), "\x00"); err == nil && strings.HasPrefix(path, "/") {
			return path
		}
	}
	return ""
}
