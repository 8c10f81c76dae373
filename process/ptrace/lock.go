package ptrace

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// LockAsk is the query of a batch for whether new mappings of the process are locked in memory
// automatically. The kernel does not report this, but the stub is such a mapping.
type LockAsk struct {
	at   uint64
	drop *Call
}

// AskLock adds the query to b. The result reflects the time when the stub was mapped.
func AskLock(b *Batch) *LockAsk {
	q := &LockAsk{at: b.Alloc(1)}
	b.Call(unix.SYS_MINCORE, b.f.stub+stubUntouched, arch.PageSize, q.at)
	q.drop = b.Call(unix.SYS_MADVISE, b.f.stub+stubUntouched, arch.PageSize, unix.MADV_DONTNEED) // EINVAL: it is locked
	return q
}

// Answer returns the argument of mlockall(2) that produces this state, 0 for none.
func (q *LockAsk) Answer(b *Batch) (int64, error) {
	const onFault = 4 // MCL_ONFAULT
	if Errno(q.drop.Ret) != unix.EINVAL {
		return 0, nil
	}
	there, err := b.Read(q.at, 1)
	if err != nil || there[0]&1 != 0 {
		return unix.MCL_FUTURE, err
	}
	return unix.MCL_FUTURE | onFault, nil
}
