package inputs

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// identified is a file that was read, and how it looked then.
type identified struct {
	file image.MappedFile
	mod  time.Time
}

// get identifies the file at path in the file tree of a process; if that is gone, it looks in our own
// tree, which is the same.
func (x *Cache) get(root, path string) (image.MappedFile, error) {
	f, err := x.below(root, path)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return x.below("", path)
	}
	return f, err
}

// below identifies the file at path below a root directory.
func (x *Cache) below(root, path string) (image.MappedFile, error) {
	full := root + path
	st, err := os.Stat(full)
	if err != nil {
		return image.MappedFile{}, err
	}
	x.reading.Lock()
	defer x.reading.Unlock()
	if k, ok := x.mapped[path]; ok && k.mod.Equal(st.ModTime()) && k.file.Size == st.Size() && k.file.Ino == st.Sys().(*syscall.Stat_t).Ino {
		return k.file, nil
	}
	f, err := image.IdentifyFile(full)
	if err != nil {
		return f, err
	}
	f.Path = path
	if x.mapped == nil {
		x.mapped = map[string]identified{}
	}
	x.mapped[path] = identified{f, st.ModTime()}
	return f, nil
}

// Seen has the files that were identified for one image, whose processes share most of them. The key is the file as
// a mapping has it.
type Seen map[image.MappedFile]image.MappedFile

func (s Seen) get(x *Cache, root string, mapped *image.MappedFile) (f image.MappedFile, err error) {
	f, ok := s[*mapped]
	if !ok {
		if f, err = x.get(root, mapped.Path); err == nil {
			s[*mapped] = f
		}
	}
	return f, err
}

// Identify completes the files of the mappings with build-ids and sizes. It
// reads the files, so it is not done during the stall. When a file was replaced
// since then, there is no image: the next epoch takes its pages from memory.
func (x *Cache) Identify(root string, p *image.Process, seen Seen) (exe image.MappedFile, maps []image.Mapping, err error) {
	exe = p.Exe
	if p.ExeObject == 0 && !image.ContainerOnly(exe.Path) {
		if exe, err = x.get(root, exe.Path); err != nil {
			return exe, nil, err
		}
	}
	exe.Inside = p.Exe.Inside
	maps = append(maps, p.Maps...)
	for i := range maps {
		if maps[i].File == nil || maps[i].Object != 0 || image.ContainerOnly(maps[i].File.Path) {
			continue
		}
		f, err := seen.get(x, root, maps[i].File)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return exe, nil, err
		}
		if was := maps[i].File; err != nil || f.Ino != was.Ino || was.Birth != "" && f.Birth != was.Birth {
			return exe, nil, &tree.Refusal{Retry: true, Obstacles: []string{fmt.Sprintf("mapped file %s was replaced while the image was written", was.Path)}}
		}
		f.Inside = maps[i].File.Inside
		maps[i].File = &f
	}
	return exe, maps, nil
}

// FollowCode updates the paths of programs and libraries that the process has kept mapped while they were
// replaced. Inode numbers are reused, so the build-id in memory has to be that of the epoch, too.
func (x *Cache) FollowCode(f *ptrace.Frozen, p *image.Process) error {
	live, err := f.Maps()
	if err != nil {
		return err
	}
	for i := range live {
		l := &live[i]
		if l.Ino == 0 || l.Offset != 0 {
			continue
		}
		isOld := func(v image.Mapping) bool {
			return v.Kind == image.MapPrivate && v.Object == 0 && v.File.Ino == l.Ino && v.File.Path != process.MappedName(l)
		}
		first := slices.IndexFunc(p.Maps, func(v image.Mapping) bool { return v.Start == l.Start && isOld(v) })
		if first < 0 {
			continue
		}
		now, header := *p.Maps[first].File, make([]byte, image.PageSize)
		now.BuildID = x.buildID(&now)
		id, err := hex.DecodeString(now.BuildID)
		if err != nil || len(id) == 0 || f.ReadForce(l.Start, header) != nil || !bytes.Contains(header, id) {
			continue // the rollback refuses it by name
		}
		old := now.Path
		now.Path = process.MappedName(l)
		p.Maps = slices.Clone(p.Maps)
		for k, v := range p.Maps {
			if isOld(v) && v.File.Path == old {
				p.Maps[k].File = &now
			}
		}
	}
	return nil
}

// buildID returns the build-id that a mapped file had when an image was written, "" if none is known.
func (x *Cache) buildID(f *image.MappedFile) string {
	x.reading.Lock()
	defer x.reading.Unlock()
	if k := x.mapped[f.Path].file; f.BuildID == "" && k.Ino == f.Ino && k.Birth == f.Birth {
		return k.BuildID
	}
	return f.BuildID
}
