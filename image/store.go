package image

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Store is the image store of a node: STATE/jobs. It is safe for concurrent
// use.
type Store struct {
	jobs *os.File
}

// OpenStore opens the store in the state directory, making it if needed.
//
// Expected errors: those of the file system.
func OpenStore(state string) (*Store, error) {
	path := filepath.Join(state, "jobs")
	if err := os.MkdirAll(path, 0o711); err != nil { // job owners must be able to reach their directories
		return nil, fmt.Errorf("image store: %w", err)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("image store: %w", err)
	}
	return &Store{jobs: f}, nil
}

// Close releases the store.
func (s *Store) Close() error { return s.jobs.Close() }

// Job opens the directory of job id.
//
// Expected errors: fs.ErrNotExist, those of the file system.
func (s *Store) Job(id job.ID) (*JobDir, error) {
	remake(s.jobs, 0o711)
	d, err := openDirBeneath(s.jobs, id.String())
	if err != nil {
		return nil, fmt.Errorf("images of job %d: %w", id, err)
	}
	return newJobDir(id, d), nil
}

// CreateJob opens the directory of job id, making it if needed for the owner
// uid, gid; -1 means the caller.
//
// Expected errors: those of the file system.
func (s *Store) CreateJob(id job.ID, uid, gid int) (*JobDir, error) {
	remake(s.jobs, 0o711)
	d, err := mkdirBeneath(s.jobs, id.String(), nil)
	if err != nil {
		return nil, fmt.Errorf("images of job %d: %w", id, err)
	}
	if uid >= 0 && uid != os.Geteuid() { // in a user namespace our own groups may have no number
		if err := d.Chown(uid, gid); err != nil {
			return nil, fmt.Errorf("images of job %d: %w", id, errors.Join(err, d.Close()))
		}
	}
	return newJobDir(id, d), nil
}

// Jobs lists the jobs that have a directory, ascending.
//
// Expected errors: those of the file system.
func (s *Store) Jobs() ([]job.ID, error) {
	names, err := listDir(s.jobs)
	if err != nil {
		return nil, fmt.Errorf("image store: %w", err)
	}
	var out []job.ID
	for _, n := range names {
		if id, err := job.ParseID(n); err == nil && id.String() == n {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out, nil
}

// remake makes a directory again that was removed while it was open, and has dir refer to the new one. The
// descriptor keeps its number, so other goroutines may be using it. After a failure, the next use of dir fails.
func remake(dir *os.File, mode os.FileMode) {
	var st unix.Stat_t
	err := unix.Fstat(int(dir.Fd()), &st)
	removed := err == nil && st.Nlink == 0 || errors.Is(err, unix.ESTALE) || errors.Is(err, unix.ENOENT)
	if !removed || !filepath.IsAbs(dir.Name()) || os.MkdirAll(dir.Name(), mode) != nil {
		return
	}
	if again, err := os.OpenFile(dir.Name(), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0); err == nil {
		if _, err := belongsTo(again, ".", os.Geteuid()); err == nil {
			_ = unix.Dup3(int(again.Fd()), int(dir.Fd()), unix.O_CLOEXEC)
		}
		again.Close()
	}
}
