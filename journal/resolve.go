package journal

import (
	"errors"

	"golang.org/x/sys/unix"
)

// errMoved says that a name leads elsewhere than it did when the call looked.
var errMoved = errors.New("the name leads elsewhere now")

// retry repeats a call whose names led elsewhere than it thought.
//
// That includes ESTALE: another node has removed a directory that this one has cached, and may have made
// a new one. The kernel would look the names of a program up again, but not the directories that
// we hold. Each attempt drops one from the cache, and a call has two at most.
func retry(call func() error) error {
	for stale := 0; ; {
		err := call()
		if err == unix.ESTALE && stale < 2 {
			stale++
		} else if !errors.Is(err, errMoved) {
			return err
		}
	}
}

// resolved finds the spots of a call, and has do make the change there and close them. If the names
// do not resolve, the program's call is made as it is, for its error.
func resolved[Spots interface{ close() }](j *Journal, find func() (Spots, error), do func(Spots) error, call func() error) error {
	return retry(func() error {
		s, err := find()
		if err == nil {
			return do(s)
		}
		return j.refused(err, func() error {
			s, err := find()
			if err == nil {
				s.close()
			}
			return err
		}, call)
	})
}

// refused makes a call whose names do not resolve, to get its error, which depends on the order of
// the kernel's checks. look is repeated under the lock, when nothing can change. But the cache of a
// network file system can: there the call might succeed, unnoted, so the error of look stands for it.
func (j *Journal) refused(err error, look, call func() error) error {
	if errors.Is(err, ErrOutside) {
		return err
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	if len(j.volumes) == 0 {
		return ErrOutside
	}
	return j.volumes[0].apart(func(*epoch) error {
		switch err := look(); {
		case err == nil:
			return errMoved
		case j.hasRemote() && (vanished(err) || err == unix.ENOTDIR || err == unix.ELOOP):
			return err
		}
		return call()
	})
}
