package store

import (
	"fmt"
	"os"
	"path"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Journals leave programs a reserve, plus as much room as the journals take: a job is likely to
// rewrite what it has removed, faster than the free room is checked.
const (
	reserve    = 1 << 30 // bytes, or a twentieth of a small disk or quota
	aheadBytes = 4 << 30 // writing more than this takes long enough to be noticed
	aheadFiles = 1 << 16

	notable  = 1 << 20 // smaller files are not worth giving up one by one
	fewFiles = 256     // journals that have no more are quickly measured
)

// Space keeps the journals of a volume from taking disk space that programs need. It is safe for concurrent use.
type Space struct {
	v     *Volume
	Quota Limits
	Added Tally

	shortage atomic.Pointer[string] // see CheckFull

	easing      sync.Mutex // guards below; taken before the locks of the volume
	measured    *measured  // nil while there is plenty of room
	unseenBytes int64      // kept while a quota would not have been seen
}

// Limits are those of a *quota.Quota.
type Limits interface {
	Find()
	Left() (quota.Room, error)
}

// amount is what something takes of a file system.
type amount struct{ bytes, files int64 }

func (a amount) plus(b amount) amount { return amount{a.bytes + b.bytes, a.files + b.files} }

// room is what programs may still put on a volume.
type room struct {
	quota.Room
	byQuota bool  // the quota is tighter than the disk
	unseen  error // why a quota would not be known
}

// why explains the shortage to the user.
func (r room) why() string {
	if r.byQuota {
		return "the quota was nearly used up"
	}
	return "the disk was nearly full"
}

// beyond returns what is free after programs have used as much as the journals take. If it is
// negative, all journals are given up.
func (r room) beyond(taken amount) amount {
	return amount{r.Bytes.Free - min(taken.bytes, aheadBytes), r.Files.Free - min(taken.files, aheadFiles)}
}

// spare returns the bytes of beyond, less the reserve. If it is negative, large files are given up.
func (r room) spare(taken amount) int64 {
	return r.beyond(taken).bytes - min(reserve, r.Bytes.All/20)
}

func (r room) exhausted(taken amount) bool {
	left := r.beyond(taken)
	return left.bytes < 0 || left.files < 0
}

func (r room) short(taken amount) bool { return r.spare(taken) < 0 || r.exhausted(taken) }

// room asks the disk and the quota.
func (s *Space) room() room {
	r := room{Room: quota.Unlimited()}
	var st unix.Statfs_t
	if unix.Fstatfs(s.v.Place.FD, &st) == nil {
		n := func(u uint64, unit int64) int64 { return int64(min(u, uint64(quota.None().All/unit))) * unit } //nolint:gosec // bounded
		if unit := max(1, st.Bsize); st.Blocks > 0 {
			r.Bytes = quota.Limit{Free: n(st.Bavail, unit), All: n(st.Blocks, unit)}
		}
		if st.Files > 0 {
			r.Files = quota.Limit{Free: n(st.Ffree, 1), All: n(st.Files, 1)}
		}
	}
	if s.Quota == nil { // the volume is open only to be removed
		return r
	}
	disk := r.Room
	left, err := s.Quota.Left()
	r.Room, r.unseen = disk.Within(left), err
	r.byQuota = r.Bytes != disk.Bytes || r.Files != disk.Files && r.Files.Free < aheadFiles
	return r
}

// tight is a full disk that the journal foresees.
type tight string

func (t tight) Error() string { return string(t) }

func (tight) Is(err error) bool { return err == unix.ENOSPC }

// Affords keeps a large copy from taking what other processes need while it is made.
//
// Expected errors: ENOSPC, by errors.Is.
func (s *Space) Affords(bytes int64) error {
	if bytes < notable {
		return nil
	}
	r := s.room()
	if r.Bytes.Free -= bytes; r.spare(amount{bytes: bytes}) < 0 {
		return tight(fmt.Sprintf("%s, and a copy takes %s", r.why(), job.SizeText(bytes)))
	}
	return nil
}

// Tally counts what this node has put into the journals since it looked at the room. Safe for
// concurrent use.
type Tally struct {
	mu  sync.Mutex
	sum amount
}

// Add counts new bytes and inodes.
func (t *Tally) Add(bytes, files int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sum = t.sum.plus(amount{bytes, files})
}

// IsNotable reports whether enough was added to look at the room again.
func (t *Tally) IsNotable() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sum.bytes >= notable || t.sum.files >= fewFiles
}

func (t *Tally) take() (sum amount) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum, t.sum = t.sum, amount{}
	return sum
}

// measured is what the journals took at some time. There may be millions of records, so they
// are measured again only when that could make a difference.
type measured struct {
	taken amount
	room  room   // at that time
	added amount // by this node since
}

// holds reports whether the measurement is still valid: programs have enough room now if they had then, and
// there is nothing more to give up. It assumes that all room used since then went to the journals.
func (m *measured) holds(now room) bool {
	if m == nil || m.added.bytes >= notable && m.taken.files <= fewFiles { // other nodes may have added as much
		return false
	}
	grown := m.added.plus(amount{max(0, m.room.Bytes.Free-now.Bytes.Free), max(0, m.room.Files.Free-now.Files.Free)})
	gap := m.room.beyond(m.taken)
	if spare := m.room.spare(m.taken); spare >= 0 {
		gap.bytes = spare
	} else {
		gap.bytes = min(gap.bytes, 2*notable)
	}
	return (grown.bytes == 0 || 2*grown.bytes < gap.bytes) && (grown.files == 0 || 2*grown.files < gap.files)
}

// measure returns the room that the journals take, including their discarded parts. It gives up
// when an operation needs the job frozen.
func (s *Space) measure() (taken amount, ok bool) {
	epochs, err := s.v.Epochs()
	taken = s.takes("trash")
	for _, n := range epochs {
		taken = taken.plus(s.takes(EpochName(n)))
	}
	return taken, err == nil && s.v.Stands.Load() == 0
}

// takes measures a directory beside the journals. What others remove meanwhile takes nothing.
func (s *Space) takes(dir string) (sum amount) {
	entries, _ := os.ReadDir(vfs.PathIn(s.v.Place.FD, dir))
	for _, entry := range entries {
		if s.v.Stands.Load() > 0 {
			break
		}
		sum.files++
		name := path.Join(dir, entry.Name())
		var st unix.Stat_t
		if entry.Type() != os.ModeSymlink && unix.Fstatat(s.v.Place.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil {
			sum.bytes += st.Blocks * 512
		}
		if entry.IsDir() {
			sum = sum.plus(s.takes(name))
		}
	}
	return sum
}

// WithRoom retries do after a full disk, as long as room can be freed.
func (v *Volume) WithRoom(do func() error) error {
	for {
		err := do()
		if !vfs.IsFull(err) || !v.Space.MakeRoom() {
			return err
		}
	}
}

// MakeRoom frees what is no longer needed: first discarded files, then epochs before the oldest to
// which the job may return. Such an epoch is only discarded, because half a journal would do harm,
// and the next call removes it. MakeRoom returns false if there is nothing to free.
func (s *Space) MakeRoom() bool {
	gone, _ := vfs.List(s.v.Place.FD, "trash")
	freed := false
	for _, n := range gone {
		freed = s.v.Disk.RemoveAll(s.v.Place.FD, "trash/"+n) == nil || freed
	}
	if freed {
		return true
	}
	all, err := s.v.Epochs()
	if err != nil || len(all) < 2 || all[0] >= s.v.Oldest {
		return false
	}
	s.v.Losses.RecordLoss(all[0], DescribeRemoval(s.v.Place.Path)) // a checkpoint outside of the cluster may need it
	return s.v.Discard(s.v.Place.FD, EpochName(all[0])) == nil
}

// NearlyFull reports whether less than a tenth of the disk is left, or of the quota, and that is little.
func (s *Space) NearlyFull() bool {
	r := s.room()
	return r.Bytes.Free < min(r.Bytes.All/10, 2*(reserve+aheadBytes))
}
