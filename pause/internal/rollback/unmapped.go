package rollback

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
)

// checkUnmapped finds shared memory without a name that a process has to map again, and that
// no descriptor and no mapping of the processes leads to any more.
func checkUnmapped(snap *snapshot.Snapshot, lost *losses) {
	nameless := func(v image.Mapping) bool {
		return v.Object != 0 && !slices.Contains([]image.ObjectKind{image.ObjectSysV, image.ObjectMapped, image.ObjectShm}, snap.Objects[v.Object-1].Kind)
	}
	listOpen := sync.OnceValues(func() (map[fdkind.FileKey]bool, error) { return openNow(snap) })
	lost.each(snap, func(c *snapshot.Process) error {
		if !slices.ContainsFunc(c.Image.Maps, nameless) {
			return nil
		}
		list, err := process.Unmapped(c.PID, &c.Image)
		for _, v := range list {
			if err == nil && nameless(v) {
				err = reaches(snap, v, listOpen)
			}
		}
		if err != nil {
			return fmt.Errorf("process %d: %w", c.PID, err)
		}
		return nil
	})
}

// reaches returns an error if the memory of v cannot be opened.
func reaches(s *snapshot.Snapshot, v image.Mapping, listOpen func() (map[fdkind.FileKey]bool, error)) error {
	key := s.Objects[v.Object-1].Key
	if open, err := listOpen(); err != nil || open[key] {
		return err
	}
	fd, err := openMapped(s, key)
	if err != nil {
		return fmt.Errorf("it has unmapped the shared memory at %x since the checkpoint: %w", v.Start, err)
	}
	return unix.Close(fd)
}

// openMapped opens shared memory by a mapping that one of the processes has of it.
// Source: proc_pid_map_files(5).
func openMapped(s *snapshot.Snapshot, key fdkind.FileKey) (int, error) {
	for _, c := range s.Procs {
		fd, err := -1, error(unix.ENOENT)
		for try := 0; errors.Is(err, unix.ENOENT) && try < 10; try++ { // its own rollback may be changing its mappings
			fd, err = openMappedBy(c.PID, key)
		}
		if fd >= 0 || err != nil {
			return fd, err
		}
	}
	return -1, errors.New("no process has it any more")
}

// openMappedBy returns -1 if process pid does not map it.
func openMappedBy(pid int, key fdkind.FileKey) (int, error) {
	maps, err := procfs.Maps(pid)
	if err != nil {
		return -1, err
	}
	for _, m := range maps {
		if (fdkind.FileKey{Dev: m.Dev, Ino: m.Ino}) == key && m.Shared {
			return unix.Open(fmt.Sprintf("/proc/%d/map_files/%x-%x", pid, m.Start, m.End), unix.O_RDWR|unix.O_CLOEXEC, 0)
		}
	}
	return -1, nil
}
