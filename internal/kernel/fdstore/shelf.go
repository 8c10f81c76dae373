package fdstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// shelf is a thread that holds files in a descriptor table of its own. They travel through a socket pair.
type shelf struct {
	tid          int
	ours, theirs int          // ends of the pair, each in its table
	taken        atomic.Int64 // places; rises only under Store.mu

	mu    sync.Mutex  // one request at a time
	calls chan func() // nil when closed
	done  chan error  // the end of a call, or of the thread
}

// shelfFor reserves n places on a shelf. A quarter of its table is left to the descriptors that it inherits.
func (s *Store) shelfFor(n int) (*shelf, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.shelves, func(sh *shelf) bool { return int(sh.taken.Load())+n <= s.limit-s.limit/4 })
	if i < 0 {
		sh, err := newShelf()
		if err != nil {
			return nil, fmt.Errorf("start a thread that holds open files: %w", err)
		}
		i, s.shelves = len(s.shelves), append(s.shelves, sh)
	}
	sh := s.shelves[i]
	sh.taken.Add(int64(n))
	return sh, nil
}

func newShelf() (*shelf, error) {
	pair, err := kernel.New(nil).SocketPair(unix.SOCK_SEQPACKET)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[1])
	calls := make(chan func())
	sh := &shelf{ours: pair[0], theirs: pair[1], calls: calls, done: make(chan error)}
	go func() {
		sh.done <- kernel.OnOwnTable(sh.theirs, func() error {
			sh.tid = unix.Gettid()
			sh.done <- nil
			for call := range calls {
				call()
				sh.done <- nil
			}
			return nil
		})
	}()
	if err := <-sh.done; err != nil {
		return nil, errors.Join(err, unix.Close(sh.ours))
	}
	return sh, nil
}

// there runs fn on the thread. Precondition: mu is held.
func (sh *shelf) there(fn func() error) (err error) {
	if sh.calls == nil {
		return os.ErrClosed
	}
	sh.calls <- func() { err = fn() }
	ended := <-sh.done
	return cmp.Or(err, ended)
}

// put duplicates descriptors of ours into the shelf, and returns their numbers there.
func (sh *shelf) put(fds []int) (nums []int, err error) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if err := kernel.New(nil).SendFDs(sh.ours, fds); err != nil {
		return nil, err
	}
	err = sh.there(func() (err error) {
		nums, err = receive(sh.theirs, len(fds))
		return err
	})
	return nums, err
}

// get is the reverse of put.
func (sh *shelf) get(nums []int) ([]int, error) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if err := sh.there(func() error { return kernel.New(nil).SendFDs(sh.theirs, nums) }); err != nil {
		return nil, err
	}
	return receive(sh.ours, len(nums))
}

// receive takes the message with n descriptors that waits at a socket.
func receive(socket, n int) ([]int, error) {
	m, _, err := kernel.New(nil).TakeMessage(socket, make([]byte, 1), 0)
	if err == nil && len(m.Rights) == n {
		return m.Rights, nil
	}
	for _, fd := range m.Rights {
		_ = unix.Close(fd) // a duplicate
	}
	if err == nil {
		err = fmt.Errorf("received %d of %d descriptors: %w", len(m.Rights), n, unix.EMFILE)
	}
	return nil, err
}

func (sh *shelf) drop(num int) error {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.calls == nil {
		return nil
	}
	defer sh.taken.Add(-1)
	return sh.there(func() error { return unix.Close(num) })
}

// close returns when the files of the shelf are closed.
func (sh *shelf) close() error {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	close(sh.calls)
	sh.calls = nil
	return errors.Join(<-sh.done, unix.Close(sh.ours))
}
