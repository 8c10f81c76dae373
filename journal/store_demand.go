package journal

import (
	"path"

	"github.com/lampause/lampause/internal/aside"
)

// demand estimates the room that a rollback needs on one volume. The rollback is refused by this estimate before it
// changes a file. If the disk fills up all the same, the rollback stops, and keeps its records for another attempt.
type demand struct {
	copies   int64 // bytes that are set aside, beyond those that are cut off from their files
	repeated int64 // the other bytes that are set aside; they take room once the job writes them again
	restored int64 // bytes that files get back
	freed    int64 // bytes of the job's new files, which are removed
	moved    int64 // the most bytes that exist twice while the end of one file is set aside
	items    int64 // in the store
	mapped   int64 // bytes of mapped files that may have changed without a new time; they are named, but refuse nothing
}

// itemBytes is what an item in the store takes beyond its data: a manifest, and part of a block.
const itemBytes = 8 << 10

// setAside counts a copy of some bytes, of which the last cut ones then leave their file.
func (d *demand) setAside(bytes, cut int64) {
	if bytes > 0 {
		d.copies, d.repeated, d.moved, d.items = d.copies+bytes-cut, d.repeated+cut, max(d.moved, cut), d.items+1
	}
}

// countBytes returns what must be free for the rollback, and for the job to get as far as it was.
func (d *demand) countBytes(r room) int64 {
	rollback := d.restored - d.freed + max(d.moved, r.headroom(d.copies))
	return d.copies + max(rollback, d.repeated) + d.items*itemBytes
}

// explain returns the refusal. With the room that it names, the job also has what is free now for its further work.
func (d *demand) explain(s *space, r room) *aside.RoomError {
	bytes := d.countBytes(r)
	if bytes > r.Bytes.Free {
		bytes += r.Bytes.Free
	}
	return &aside.RoomError{Dir: path.Dir(s.v.place.path), Bytes: bytes + d.mapped, Files: 2 * d.items}
}

// refusal returns the error that names the room for the demand, whether or not it fits.
func (d *demand) refusal(s *space) *aside.RoomError { return d.explain(s, s.room()) }

// compare refuses a demand that exceeds the free room.
func (d *demand) compare(s *space) error {
	if *d == (demand{}) { // spares the question to a quota server
		return nil
	}
	if r := s.room(); d.countBytes(r) > r.Bytes.Free || 2*d.items > r.Files.Free {
		return d.explain(s, r)
	}
	return nil
}

// check frees what the journals no longer need, until the demand fits.
//
// Expected errors: *aside.RoomError.
func (d *demand) check(s *space) error {
	return s.v.withRoom(func() error { return d.compare(s) })
}

// headroom is what copies of some size leave free for the resumed job.
func (r room) headroom(copies int64) int64 { return min(copies, reserve, r.Bytes.All/20) }

// admitCopy is aside.Store.Room.
func (s *space) admitCopy(bytes int64) error {
	if bytes < notable {
		return nil
	}
	return (&demand{copies: bytes}).check(s)
}
