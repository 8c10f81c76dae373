package store

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/lampause/lampause/internal/files/quota"

	"golang.org/x/sys/unix"
)

// largestRequest bounds the room that is left after a write has failed for lack of it. ext4 and XFS left up to 15 MB.
// Of a tiny disk, a two-hundredth counts.
const largestRequest = 16 << 20

// CheckFull remembers if a write of the job may have failed for lack of the room that its journal or images take. It has to
// precede whatever frees much room.
func (s *Space) CheckFull() { s.checkFull(s.room()) }

// ProbeQuota is CheckFull that also finds a quota which cannot be read, by writing a block.
func (s *Space) ProbeQuota() {
	r := s.room()
	if s.v.Remote && r.unseen != nil && errors.Is(s.writeBlock(), unix.EDQUOT) {
		r.Bytes, r.byQuota = quota.Limit{All: r.Bytes.All}, true
	}
	s.checkFull(r)
}

func (s *Space) writeBlock() error {
	name := "trash/" + rand.Text()
	f, err := s.v.Disk.Create(s.v.Place.FD, name, 0)
	if err != nil {
		return err
	}
	return errors.Join(s.v.Disk.Write(f, make([]byte, 4096), 0), f.Close(), s.v.Disk.Unlink(s.v.Place.FD, name))
}

func (s *Space) checkFull(r room) {
	if r.Bytes.Free >= min(largestRequest, r.Bytes.All/200) && r.Files.Free > 0 || s.shortage.Load() != nil {
		return
	}
	taken, _ := s.measure() // else a part of it
	if taken.bytes < notable && (r.Files.Free > 0 || taken.files < fewFiles) && !s.hasImages() {
		return
	}
	text := fmt.Sprintf("at %s, %s while checkpoints or the journal of this job took room there: a write of the job may have failed; "+
		"check its files, and free room before you run it again", s.v.Dirs()[0], r.why())
	s.shortage.Store(&text)
}

// hasImages reports whether the job has an image on the file system of the volume.
func (s *Space) hasImages() bool {
	var st unix.Stat_t
	epochs, _ := s.v.Epochs() // then it cannot return to one
	return len(epochs) > 0 && epochs[len(epochs)-1] > 0 && unix.Fstat(s.v.Place.FD, &st) == nil && st.Dev == s.v.ImageDevice
}

// Shortage describes what CheckFull has found; "" if nothing.
func (s *Space) Shortage() string { return *cmp.Or(s.shortage.Load(), new(string)) }
