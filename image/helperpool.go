package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// helperPool is the directory of a job, in which each copy of a helper has one more link. Images find it there
// without knowing of each other. None depends on that link, so it needs neither a lock nor a sync.
type helperPool struct {
	epoch *os.File // a directory in it; nil for an image outside of a JobDir
}

func (p helperPool) with(do func(dir *os.File) error) error {
	if p.epoch == nil {
		return os.ErrNotExist
	}
	fd, err := unix.Openat(int(p.epoch.Fd()), "..", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	dir := os.NewFile(uintptr(fd), p.epoch.Name()+"/..")
	defer dir.Close()
	return do(dir)
}

// offer adds the file path of an image as name.
//
// Expected errors: fs.ErrExist; those of link(2).
func (p helperPool) offer(image *os.File, path, name string) error {
	return p.with(func(dir *os.File) error { return unix.Linkat(int(image.Fd()), path, int(dir.Fd()), name, 0) })
}

// open returns a copy that it has read in full and found intact. A damaged one leaves the pool.
func (p helperPool) open(ctx context.Context, part partID) (pages *pageFile, err error) {
	err = p.with(func(dir *os.File) error {
		// A copy that was missing may have been offered since.
		if pages, err = openUnlisted(ctx, dir, part); IsDamage(err) && !errors.Is(err, os.ErrNotExist) {
			return errors.Join(err, unlinkBeneath(dir, part.name(), 0))
		}
		return err
	})
	return pages, err
}

// link adds a copy that open has returned to an image.
func (p helperPool) link(f *pageFile, image *os.File) error {
	return p.with(func(dir *os.File) error { return linkBeneath(dir, image, f.part.name(), f.f, nil) })
}

// openUnlisted opens and verifies a page file that no manifest vouches for. It must belong to the owner of dir.
func openUnlisted(ctx context.Context, dir *os.File, part partID) (*pageFile, error) {
	f, err := openBeneath(dir, part.name(), unix.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	var file, parent unix.Stat_t
	tail := make([]byte, 8)
	if err = errors.Join(unix.Fstat(int(f.Fd()), &file), unix.Fstat(int(dir.Fd()), &parent)); err == nil {
		err = readAt(f, tail, max(0, file.Size-8))
	}
	if err == nil && file.Uid != parent.Uid {
		err = fmt.Errorf("%w: %s belongs to uid %d", ErrMismatch, f.Name(), file.Uid)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	pages, err := openPageFile(f, part, file.Size, leUint64(tail), false)
	if err != nil {
		return nil, err
	}
	if err := pages.verify(ctx, 1); err != nil {
		return nil, errors.Join(err, pages.close())
	}
	return pages, nil
}

// awaitHelper gives pod 0 of an epoch the time to bring a copy, so that a hundred pods do not each write their own.
func (d *JobDir) awaitHelper(ctx context.Context, epoch job.Epoch, name string, size int64) {
	ctx, cancel := context.WithTimeout(ctx, job.ReadingMax(2*size))
	defer cancel()
	for {
		names, err := listDir(d.dir) // NFS would remember that a name was missing
		if err != nil || slices.Contains(names, name) || d.has(epochName(epoch)+"/"+podName(0)) || !wait.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
}

// pruneHelpers removes the copies that no image links any more.
func (d *JobDir) pruneHelpers() error {
	names, err := listDir(d.dir)
	for _, name := range names {
		var st unix.Stat_t
		if isHelperFile(name) && unix.Fstatat(int(d.dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Nlink == 1 {
			err = errors.Join(err, unlinkBeneath(d.dir, name, 0))
		}
	}
	return err
}

// shareHelper makes the file name of m a link to the pool's copy, if it is that of a helper and the pool has it.
// It reports whether it did.
func (r *Receiver) shareHelper(ctx context.Context, m *Manifest, name string) bool {
	if !isHelperFile(name) {
		return false
	}
	pool := helperPool{r.parent}
	f, err := pool.open(ctx, m.partOf(name))
	if err != nil {
		return false
	}
	defer func() { _ = f.close() }() // read only
	if f.size != m.Files[name].Size || f.tailSum != m.Tails[name] || pool.link(f, r.dir) != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.got[name] = true
	return true
}

// place gives a file that has arrived its name. Of a helper's copies that pods bring at the same time, one stays.
func (r *Receiver) place(ctx context.Context, m *Manifest, name string) error {
	arrived, pool := partialName(name), helperPool{r.parent}
	if isHelperFile(name) && pool.offer(r.dir, arrived, name) != nil && r.shareHelper(ctx, m, name) {
		return unlinkBeneath(r.dir, arrived, 0)
	}
	return renameBeneath(r.dir, arrived, name, r.step)
}
