package fdtable

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// Sharing finds the deleted files that several pods of a job have open, and at least one for writing. A copy for
// each pod would not share later writes, so all pods restore such a file at one path, DIR/ID.
//
// While it is frozen, each pod leaves a mark DIR/ID.POD.r or .w for each deleted file. Captures begin when all
// pods are frozen, and read the marks.
type Sharing struct {
	Dir func() string // as pause.Config.SharedDir
	Pod string

	dir   string
	ids   map[string]fdkind.FileKey // of the last Mark
	clean bool                      // this pod has no marks
}

// Mark replaces the marks of the pod, and unlinks the files of the last restore.
func (s *Sharing) Mark(t *Table) error {
	if s.Dir == nil {
		return nil
	}
	marks, err := s.listMarks(t)
	if err != nil || s.clean && len(marks) == 0 {
		return err
	}
	if s.dir, s.clean = s.Dir(), len(marks) == 0; s.dir == "" {
		return nil
	}
	old, _ := os.ReadDir(s.dir) // it may not exist
	for _, e := range old {
		if parts := strings.Split(e.Name(), "."); !marks[e.Name()] && (len(parts) == 1 || parts[1] == s.Pod) {
			_ = os.Remove(filepath.Join(s.dir, e.Name())) // else it goes with the directory
		}
		delete(marks, e.Name())
	}
	for name := range marks {
		_ = os.Mkdir(s.dir, 0o700) // the next call reports the error
		if err := os.Symlink("-", filepath.Join(s.dir, name)); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("tell the other nodes of a deleted file: %w", err)
		}
	}
	return nil
}

// listMarks returns the marks that t needs, and sets s.ids.
func (s *Sharing) listMarks(t *Table) (map[string]bool, error) {
	s.ids = map[string]fdkind.FileKey{}
	marks := map[string]bool{}
	for _, d := range t.Descs {
		o := d.Holders[0]
		if d.Kind != image.FDFile || o.Format() != unix.S_IFREG || o.Stat.Nlink > 0 || fdkind.InShm(o.Link) {
			continue
		}
		birth, err := image.Birth(o.Path())
		disk := ""
		if err == nil && filesys.KindAt(o.Path()).NetworkName() == "" { // the disks of two machines may be clones
			disk, err = procfs.BootID()
			disk = fmt.Sprint(disk, o.Stat.Dev)
		}
		if err != nil {
			return nil, fmt.Errorf("%v: %w", o, err)
		}
		id, mode := fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendln(nil, disk, o.Stat.Ino, birth))), ".w"
		if d.Flags&unix.O_ACCMODE == unix.O_RDONLY {
			mode = ".r"
		}
		s.ids[id], marks[id+"."+s.Pod+mode] = o.Key(), true
	}
	return marks, nil
}

// Paths returns where the shared ones among the marked files are to be restored, and "" for the others.
func (s *Sharing) Paths() (map[fdkind.FileKey]string, error) {
	paths := map[fdkind.FileKey]string{}
	if len(s.ids) == 0 || s.dir == "" {
		return paths, nil
	}
	marks, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("list the deleted files of the other nodes: %w", err)
	}
	elsewhere, written := map[string]bool{}, map[string]bool{}
	for _, e := range marks {
		if parts := strings.Split(e.Name(), "."); len(parts) == 3 {
			id := parts[0]
			elsewhere[id], written[id] = elsewhere[id] || parts[1] != s.Pod, written[id] || parts[2] == "w"
		}
	}
	for id, file := range s.ids {
		if paths[file] = ""; elsewhere[id] && written[id] {
			paths[file] = filepath.Join(s.dir, id)
		}
	}
	return paths, nil
}
