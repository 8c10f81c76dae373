package journal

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
)

// ease frees room before programs hit a full disk or a quota that they would not have hit without
// the journals. What is needed least goes first.
func (s *space) ease() {
	s.easing.Lock()
	defer s.easing.Unlock()
	added, r := s.added.take(), s.room()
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
func (s *space) warnOfUnseen(added amount, r room) {
	const much = 100 << 20
	if !s.v.remote || r.unseen == nil || s.unseenBytes >= much {
		return
	}
	if s.unseenBytes += added.bytes; s.unseenBytes >= much {
		s.v.report.advise(fmt.Sprintf("%s has kept %s so that files can go back: if you have a quota there, leave room for that, as %v",
			s.v.place.path, job.SizeText(s.unseenBytes), r.unseen))
	}
}

// free gives up something: first what is no longer needed, else large files of the newest epochs,
// and as a last resort everything. The user is told of the last two.
//
// Expected errors: errPlaying, as files may be in a journal and nowhere else then.
func (s *space) free(r room, taken amount) (freed bool, err error) {
	if all, _ := s.v.epochs(); len(all) == 0 { // the place may be under removal: create no new lock there
		return s.makeRoom(), nil
	}
	if s.v.isPlaying() {
		return false, errPlaying
	}
	return s.makeRoom() || s.giveUp(r, taken) || r.exhausted(taken) && s.giveUpAll(r), nil
}

// held is a file that takes room in a journal.
type held struct {
	in   *index // read from the journal
	rec  string
	id   fileID
	size int64
}

// giveUp gives up kept files until there are bytes to spare: first those of epochs that are only a
// fallback, and the largest first. It returns false if it freed nothing.
func (s *space) giveUp(r room, taken amount) (freed bool) {
	if r.spare(taken) >= 0 {
		return false
	}
	var fallbacks, needed []held
	epochs, _ := s.v.epochs()
	for _, n := range slices.Backward(epochs) { // among equals the newest first: an older copy does not need it
		e, err := s.v.open(n)
		if err != nil {
			continue
		}
		defer e.close()
		x := &index{e: e}
		switch held := x.holds(); {
		case len(held) == 0 || x.read(e) != nil: // there may be very many records
		case s.v.tracker.isFallback(n):
			fallbacks = append(fallbacks, held...)
		default:
			needed = append(needed, held...)
		}
	}
	for _, all := range [][]held{fallbacks, needed} {
		slices.SortStableFunc(all, func(a, b held) int { return cmp.Compare(b.size, a.size) })
	}
	for _, h := range slices.Concat(fallbacks, needed) {
		if r.spare(taken) >= 0 || s.v.isPlaying() {
			break
		}
		lose := h.in.e.lose
		if h.rec == record(files, h.id) {
			lose = h.in.e.loseFile
		}
		lose(h.id, h.in.pathOf(h.id), errors.New(r.why()+", and "+job.SizeText(h.size)+" were given back"))
		if err := h.in.e.table.Remove(h.rec); err == nil { // blocks went with the loss
			freed = true
			r.Bytes.Free, taken.bytes = r.Bytes.Free+h.size, taken.bytes-h.size
		}
	}
	return freed
}

// voidPrefix starts the name that the newest journal gets when it is given up. A node that begins
// that epoch late must not recreate it: the other nodes' records would be missing.
const voidPrefix = "void-"

// errVoid says that the journal of an epoch was given up.
var errVoid = errors.New("there is no room for it")

func voidName(n job.Epoch) string { return voidPrefix + epochName(n) }

func isVoid(name string) bool { return strings.HasPrefix(name, voidPrefix) }

// giveUpAll gives up all journals. Nothing is noted until the
// next epoch.
func (s *space) giveUpAll(r room) bool {
	all, err := s.v.epochs()
	if err != nil || len(all) == 0 || s.v.isPlaying() {
		return false
	}
	newest := all[len(all)-1]
	for _, n := range all[:len(all)-1] { // the oldest first: none is of use without those after it
		if s.v.discard(s.v.place.fd, epochName(n)) != nil {
			return false
		}
	}
	if s.v.disk.rename(s.v.place.fd, epochName(newest), s.v.place.fd, voidName(newest), 0) != nil {
		return false
	}
	for _, line := range s.givenUp(r.why()) {
		s.v.report.tell(line)
	}
	for _, kind := range append(kinds(), records.LogName) {
		_ = s.v.discard(s.v.place.fd, path.Join(voidName(newest), kind)) // or with the next epoch
	}
	if s.v.retire() != nil { // retiring needs room for a new file
		s.makeRoom()
		_ = s.v.retire() // else others report each change that they cannot note
	}
	return true
}

func (s *space) givenUp(why string) (lines []string) {
	for _, dir := range s.v.dirs() {
		lines = append(lines, fmt.Sprintf("files in %s do not go back if a node dies: %s, and all that was kept of them was given back", dir, why))
	}
	return lines
}

// lostByOthers returns what another process could not keep since the newest epoch.
func (s *space) lostByOthers() (lines []string) {
	if names, _ := list(s.v.place.fd, ""); slices.ContainsFunc(names, isVoid) {
		return s.givenUp("there was too little room")
	}
	all, _ := s.v.epochs()
	if len(all) > 0 {
		lost, _ := list(s.v.place.fd, path.Join(epochName(all[len(all)-1]), losses)) // a rollback reports them too
		for _, id := range slices.Sorted(slices.Values(lost)) {
			if text, err := readLink(s.v.place.fd, path.Join(epochName(all[len(all)-1]), losses, id)); err == nil {
				lines = append(lines, strings.TrimPrefix(text, inDoubt))
			}
		}
	}
	return lines
}

// holds lists what takes notable room.
func (x *index) holds() []held {
	var all []held
	for _, kind := range []string{files, contents, blocks} {
		ids, _ := list(x.e.dir.fd, kind)
		for _, id := range ids {
			rec := record(kind, fileID(id))
			f, err := x.e.dir.look(rec)
			if size := f.takes(); err == nil && f.is(unix.S_IFREG) && size >= notable {
				all = append(all, held{x, rec, fileID(id), size})
			}
		}
	}
	return all
}

// forgetVoid discards what is left of journals that were given up before epoch n.
//
// Expected errors: errVoid, when the journal of n was given up.
func (v *diskVolume) forgetVoid(n job.Epoch) error {
	names, err := list(v.place.fd, "")
	if slices.Contains(names, voidName(n)) {
		return errVoid
	}
	for _, name := range names {
		if isVoid(name) {
			_ = v.discard(v.place.fd, name) // or with the next epoch
		}
	}
	return err
}
