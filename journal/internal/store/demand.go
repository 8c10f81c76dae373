package store

import (
	"path"

	"github.com/lampause/lampause/internal/files/aside"
)

// Demand estimates the room that a rollback needs on one volume. The rollback is refused by this estimate before it
// changes a file. If the disk fills up all the same, the rollback stops, and keeps its records for another attempt.
type Demand struct {
	copies   int64 // bytes that are set aside, beyond those that are cut off from their files
	Repeated int64 // the other bytes that are set aside; they take room once the job writes them again
	Restored int64 // bytes that files get back
	Freed    int64 // bytes of the job's new files, which are removed
	moved    int64 // the most bytes that exist twice while the end of one file is set aside
	Items    int64 // in the store
	Mapped   int64 // bytes of mapped files that may have changed without a new time; they are named, but refuse nothing
}

// itemBytes is what an item in the store takes beyond its data: a manifest, and part of a block.
const itemBytes = 8 << 10

// SetAside counts a copy of some bytes, of which the last cut ones then leave their file.
func (d *Demand) SetAside(bytes, cut int64) {
	if bytes > 0 {
		d.copies, d.Repeated, d.moved, d.Items = d.copies+bytes-cut, d.Repeated+cut, max(d.moved, cut), d.Items+1
	}
}

// countBytes returns what must be free for the rollback, and for the job to get as far as it was.
func (d *Demand) countBytes(r room) int64 {
	rollback := d.Restored - d.Freed + max(d.moved, r.headroom(d.copies))
	return d.copies + max(rollback, d.Repeated) + d.Items*itemBytes
}

// explain returns the refusal. With the room that it names, the job also has what is free now for its further work.
func (d *Demand) explain(s *Space, r room) *aside.RoomError {
	bytes := d.countBytes(r)
	if bytes > r.Bytes.Free {
		bytes += r.Bytes.Free
	}
	return &aside.RoomError{Dir: path.Dir(s.v.Place.Path), Bytes: bytes + d.Mapped, Files: 2 * d.Items}
}

// Refusal returns the error that names the room for the demand, whether or not it fits.
func (d *Demand) Refusal(s *Space) *aside.RoomError { return d.explain(s, s.room()) }

// Compare refuses a demand that exceeds the free room.
func (d *Demand) Compare(s *Space) error {
	if *d == (Demand{}) { // spares the question to a quota server
		return nil
	}
	if r := s.room(); d.countBytes(r) > r.Bytes.Free || 2*d.Items > r.Files.Free {
		return d.explain(s, r)
	}
	return nil
}

// Check frees what the journals no longer need, until the demand fits.
//
// Expected errors: *aside.RoomError.
func (d *Demand) Check(s *Space) error {
	return s.v.WithRoom(func() error { return d.Compare(s) })
}

// headroom is what copies of some size leave free for the resumed job.
func (r room) headroom(copies int64) int64 { return min(copies, reserve, r.Bytes.All/20) }

// admitCopy is aside.Store.Room.
func (s *Space) admitCopy(bytes int64) error {
	if bytes < notable {
		return nil
	}
	return (&Demand{copies: bytes}).Check(s)
}
