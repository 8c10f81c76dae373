package store

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/records"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Ease frees room before programs hit a full disk or a quota that they would not have hit without
// the journals. What is needed least goes first.
func (s *Space) Ease() {
	s.easing.Lock()
	defer s.easing.Unlock()
	added, r := s.Added.take(), s.room()
	s.checkFull(r)
	s.warnOfUnseen(added, r)
	if s.measured != nil {
		s.measured.added = s.measured.added.plus(added)
	}
	if !r.short(amount{aheadBytes, aheadFiles}) {
		s.measured = nil
		return
	}
	for !s.measured.holds(r) {
		s.measured = nil
		taken, ok := s.measure()
		if !ok {
			return
		}
		if r = s.room(); r.short(taken) {
			freed, err := s.free(r, taken)
			if err != nil {
				return // until the next check
			}
			if freed {
				continue
			}
		}
		s.measured = &measured{taken: taken, room: r}
	}
}

// warnOfUnseen warns once that the journals cannot respect a quota, when they grow large enough to matter.
func (s *Space) warnOfUnseen(added amount, r room) {
	const much = 100 << 20
	if !s.v.Remote || r.unseen == nil || s.unseenBytes >= much {
		return
	}
	if s.unseenBytes += added.bytes; s.unseenBytes >= much {
		s.v.Report.Advise(fmt.Sprintf("%s has kept %s so that files can go back: if you have a quota there, leave room for that, as %v",
			s.v.Place.Path, job.SizeText(s.unseenBytes), r.unseen))
	}
}

// free gives up something: first what is no longer needed, else large files of the newest epochs,
// and as a last resort everything. The user is told of the last two.
//
// Expected errors: ErrPlaying, as files may be in a journal and nowhere else then.
func (s *Space) free(r room, taken amount) (freed bool, err error) {
	if all, _ := s.v.Epochs(); len(all) == 0 { // the place may be under removal: create no new lock there
		return s.MakeRoom(), nil
	}
	if s.v.IsPlaying() {
		return false, ErrPlaying
	}
	return s.MakeRoom() || s.giveUp(r, taken) || r.exhausted(taken) && s.giveUpAll(r), nil
}

// held is a file that takes room in a journal.
type held struct {
	in   *Index // read from the journal
	rec  string
	id   vfs.ID
	size int64
}

// giveUp gives up kept files until there are bytes to spare: first those of epochs that are only a
// fallback, and the largest first. It returns false if it freed nothing.
func (s *Space) giveUp(r room, taken amount) (freed bool) {
	if r.spare(taken) >= 0 {
		return false
	}
	var fallbacks, needed []held
	epochs, _ := s.v.Epochs()
	for _, n := range slices.Backward(epochs) { // among equals the newest first: an older copy does not need it
		e, err := s.v.Open(n)
		if err != nil {
			continue
		}
		defer e.Close()
		x := &Index{e: e}
		switch held := x.holds(); {
		case len(held) == 0 || x.Read(e) != nil: // there may be very many records
		case s.v.Losses.isFallback(n):
			fallbacks = append(fallbacks, held...)
		default:
			needed = append(needed, held...)
		}
	}
	for _, all := range [][]held{fallbacks, needed} {
		slices.SortStableFunc(all, func(a, b held) int { return cmp.Compare(b.size, a.size) })
	}
	for _, h := range slices.Concat(fallbacks, needed) {
		if r.spare(taken) >= 0 || s.v.IsPlaying() {
			break
		}
		lose := h.in.e.Lose
		if h.rec == Record(Files, h.id) {
			lose = h.in.e.LoseFile
		}
		lose(h.id, h.in.PathOf(h.id), errors.New(r.why()+", and "+job.SizeText(h.size)+" were given back"))
		if err := h.in.e.Table.Remove(h.rec); err == nil { // blocks went with the loss
			freed = true
			r.Bytes.Free, taken.bytes = r.Bytes.Free+h.size, taken.bytes-h.size
		}
	}
	return freed
}

// VoidPrefix starts the name that the newest journal gets when it is given up. A node that begins
// that epoch late must not recreate it: the other nodes' records would be missing.
const VoidPrefix = "void-"

// ErrVoid says that the journal of an epoch was given up.
var ErrVoid = errors.New("there is no room for it")

func voidName(n job.Epoch) string { return VoidPrefix + EpochName(n) }

func isVoid(name string) bool { return strings.HasPrefix(name, VoidPrefix) }

// giveUpAll gives up all journals. Nothing is noted until the
// next epoch.
func (s *Space) giveUpAll(r room) bool {
	all, err := s.v.Epochs()
	if err != nil || len(all) == 0 || s.v.IsPlaying() {
		return false
	}
	newest := all[len(all)-1]
	for _, n := range all[:len(all)-1] { // the oldest first: none is of use without those after it
		if s.v.Discard(s.v.Place.FD, EpochName(n)) != nil {
			return false
		}
	}
	if s.v.Disk.Rename(s.v.Place.FD, EpochName(newest), s.v.Place.FD, voidName(newest), 0) != nil {
		return false
	}
	for _, line := range s.givenUp(r.why()) {
		s.v.Report.Tell(line)
	}
	for _, kind := range append(kinds(), records.LogName) {
		_ = s.v.Discard(s.v.Place.FD, path.Join(voidName(newest), kind)) // or with the next epoch
	}
	if s.v.Retire() != nil { // retiring needs room for a new file
		s.MakeRoom()
		_ = s.v.Retire() // else others report each change that they cannot note
	}
	return true
}

func (s *Space) givenUp(why string) (lines []string) {
	for _, dir := range s.v.Dirs() {
		lines = append(lines, fmt.Sprintf("files in %s do not go back if a node dies: %s, and all that was kept of them was given back", dir, why))
	}
	return lines
}

// LostByOthers returns what another process could not keep since the newest epoch.
func (s *Space) LostByOthers() (lines []string) {
	if names, _ := vfs.List(s.v.Place.FD, ""); slices.ContainsFunc(names, isVoid) {
		return s.givenUp("there was too little room")
	}
	all, _ := s.v.Epochs()
	if len(all) > 0 {
		lost, _ := vfs.List(s.v.Place.FD, path.Join(EpochName(all[len(all)-1]), Losses)) // a rollback reports them too
		for _, id := range slices.Sorted(slices.Values(lost)) {
			if text, err := vfs.ReadLink(s.v.Place.FD, path.Join(EpochName(all[len(all)-1]), Losses, id)); err == nil {
				lines = append(lines, strings.TrimPrefix(text, InDoubt))
			}
		}
	}
	return lines
}

// holds lists what takes notable room.
func (x *Index) holds() []held {
	var all []held
	for _, kind := range []string{Files, Contents, Blocks} {
		ids, _ := vfs.List(x.e.Dir.FD, kind)
		for _, id := range ids {
			rec := Record(kind, vfs.ID(id))
			f, err := x.e.Dir.Look(rec)
			if size := f.Takes(); err == nil && f.Is(unix.S_IFREG) && size >= notable {
				all = append(all, held{x, rec, vfs.ID(id), size})
			}
		}
	}
	return all
}

// ForgetVoid discards what is left of journals that were given up before epoch n.
//
// Expected errors: ErrVoid, when the journal of n was given up.
func (v *Volume) ForgetVoid(n job.Epoch) error {
	names, err := vfs.List(v.Place.FD, "")
	if slices.Contains(names, voidName(n)) {
		return ErrVoid
	}
	for _, name := range names {
		if isVoid(name) {
			_ = v.Discard(v.Place.FD, name) // or with the next epoch
		}
	}
	return err
}
