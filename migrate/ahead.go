package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// Ahead lets Restore begin before the files are restored to the epoch. Restore builds the processes
// with their memory, which is most of its work, and only then waits for the files. It fails with
// ErrAhead if a mapped file changes meanwhile.
type Ahead struct {
	// Await returns when the files are restored. It is called once at most, before Config.Sources.
	Await func(context.Context) error

	// Connect, unless nil, is called when it is certain that the work was of use. Other pods take part in it only once.
	Connect func(context.Context) error
	// Private is a directory that only the pod uses, if any. Before Await nothing else is written.
	Private string
	// Covered reports whether a file is about to be restored. Such a file must not be opened for writing
	// meanwhile.
	Covered func(path string) bool
}

// suits reports whether the processes of m can be built without writing to a file outside the pod's private
// directory, and without descriptors: a session gets its terminal before its members are forked.
func (a *Ahead) suits(m *image.Manifest) bool {
	if v := m.SysV; v != nil && len(v.Segments)+len(v.Semaphores)+len(v.Queues) > 0 && !kernel.IPCNextID.Available() {
		return false // a second attempt could not have their ids again
	}
	own := func(path string) bool { return a.Private != "" && job.Within(path, []string{a.Private}) }
	for i := range m.Objects {
		o := &m.Objects[i]
		if o.Kind != image.ObjectAnon && o.Kind != image.ObjectMemfd && o.Kind != image.ObjectSysV && !own(o.Name) {
			return false
		}
	}
	for i := range m.Processes {
		if p := &m.Processes[i]; p.Terminal != 0 || p.SharesFile(a.Covered) {
			return false
		}
	}
	return len(m.Containers) == 0 && !slices.ContainsFunc(m.Places, func(at image.Place) bool { return !own(at.Path) })
}

// toWrite returns the manifest without the temporary files that the restore finds and leaves alone.
func (b *builder) toWrite() *image.Manifest {
	if b.cfg.Scratch != nil || len(b.cfg.Seeds) == 0 {
		return b.m
	}
	there := func(path string) bool { return !isMissing(procfs.Root(b.cfg.Seeds[0]), path) }
	m := *b.m
	m.Places = slices.DeleteFunc(slices.Clone(m.Places), func(at image.Place) bool { return there(at.Path) })
	m.Objects = slices.DeleteFunc(slices.Clone(m.Objects), func(o image.Object) bool { return o.Kind == image.ObjectSpare && there(o.Name) })
	return &m
}

// ErrAhead wraps a failure that occurred before the files were restored, or because they changed
// meanwhile. The attempt leaves nothing behind, and another without Config.Ahead may succeed.
var ErrAhead = errors.New("not possible before the files are back")

// reapMax bounds the wait for killed processes.
const reapMax = time.Minute

// runAhead is run with Config.Ahead.
func (b *builder) runAhead(ctx context.Context) error {
	if !b.cfg.Ahead.suits(b.toWrite()) {
		return fmt.Errorf("%w: the processes need a terminal, a container, System V ids, or files of others to write to", ErrAhead)
	}
	b.ahead = true
	err := b.run(ctx)
	if err == nil || !b.ahead {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reapMax) // the files may have taken all its time
	defer cancel()
	for _, p := range b.out.procs { // the next attempt needs their numbers
		if gone := ptrace.AwaitReaped(ctx, p.f.PID); gone != nil {
			return errors.Join(err, gone)
		}
	}
	return fmt.Errorf("%w: %w", ErrAhead, err)
}

// awaitFiles waits for the files after the processes were built ahead. before holds the stamps that the
// files had before they were mapped.
func (b *builder) awaitFiles(ctx context.Context, before map[string]stamp) error {
	if err := b.cfg.Ahead.Await(ctx); err != nil {
		return err
	}
	now, err := b.stamps()
	if err != nil {
		return err
	}
	if !maps.Equal(before, now) {
		return errors.New("a mapped file has changed")
	}
	if err := b.checkInputs(ctx); err != nil {
		return err
	}
	b.ahead = false // from here on, a retry without Ahead would not help
	if connect := b.cfg.Ahead.Connect; connect != nil {
		if err := connect(ctx); err != nil {
			return err
		}
	}
	return b.awaitLocks(ctx)
}

// stamp changes when a file changes or another file takes its name.
type stamp struct {
	dev, ino         uint64
	size             int64
	changed, written unix.Timespec
}

// stamps returns the stamps of the programs and of the mapped files that are not in the image.
func (b *builder) stamps() (map[string]stamp, error) {
	all := map[string]stamp{}
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		if p.Exited == nil && p.ExeObject == 0 {
			all[p.Exe.Path] = stamp{}
		}
		for k := range p.Maps {
			if m := &p.Maps[k]; m.File != nil && m.Object == 0 {
				all[m.File.Path] = stamp{}
			}
		}
	}
	for path := range carriedFiles(b.m) {
		if b.cfg.Scratch != nil || b.placed(path) || isMissing(b.root, path) { // else the file that is there gets mapped
			delete(all, path)
		}
	}
	for path := range all {
		fd, err := b.openPath(path, unix.O_RDONLY|unix.O_NONBLOCK, 0) // NFS asks its server at an open, not at every stat
		var st unix.Stat_t
		if err == nil {
			err = errors.Join(unix.Fstat(fd, &st), unix.Close(fd))
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all[path] = stamp{st.Dev, st.Ino, st.Size, st.Ctim, st.Mtim}
	}
	return all, nil
}

// checkPrograms refuses a program that was written since the epoch and is about to be restored: a file
// cannot be written while it is being executed.
func (b *builder) checkPrograms(now map[string]stamp) error {
	for i := range b.m.Processes {
		exe := &b.m.Processes[i].Exe
		if s, ok := now[exe.Path]; ok && b.cfg.Ahead.Covered(exe.Path) && s.written.Nano() != exe.Written {
			return fmt.Errorf("%s was written since the epoch", exe.Path)
		}
	}
	return nil
}
