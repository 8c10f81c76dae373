package migrate

import (
	"context"
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// objectFiles holds the open objects of a restart by id, which may be more than one process may open. It is safe for
// concurrent use.
type objectFiles struct {
	store *fdstore.Store

	mu    sync.Mutex      // guards files
	files []*fdstore.File // nil for an object that is not open
}

func (o *objectFiles) file(id int) *fdstore.File {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.files[id-1]
}

// addID returns the id for an object that the manifest does not have.
func (o *objectFiles) addID() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.files = append(o.files, nil)
	return len(o.files)
}

// put makes f the file of object id, in place of any other. It closes f.
func (o *objectFiles) put(id int, f *os.File) error {
	kept, err := o.store.Make(unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0))
	o.mu.Lock()
	defer o.mu.Unlock()
	old := o.files[id-1]
	o.files[id-1] = kept
	return errors.Join(err, f.Close(), old.Close(), o.store.Stow([]*fdstore.File{kept}))
}

// borrow calls use while the files of ids have descriptors. Calls must not be nested.
func (o *objectFiles) borrow(ctx context.Context, ids []int, use func() error) error {
	files := make([]*fdstore.File, len(ids))
	for i, id := range ids {
		files[i] = o.file(id)
	}
	return o.store.With(ctx, files, use)
}

// dup returns a descriptor of object id, which the caller closes.
func (o *objectFiles) dup(ctx context.Context, id int) (fd int, err error) {
	err = o.borrow(ctx, []int{id}, func() (err error) {
		fd, err = unix.FcntlInt(uintptr(o.file(id).FD()), unix.F_DUPFD_CLOEXEC, 0)
		return err
	})
	return fd, err
}

// reopen returns a new description of object id, which the caller closes.
func (o *objectFiles) reopen(ctx context.Context, id, flags int) (int, error) {
	fd, err := o.dup(ctx, id)
	if err != nil {
		return -1, err
	}
	defer unix.Close(fd)
	return unix.Open(procfs.OwnFD(fd), flags&^unix.O_NOFOLLOW, 0) // the path is a link
}
