package journal

import (
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/lampause/lampause/journal/internal/access"
)

// Marks in the journal of an epoch.
const (
	// watched says that the logs in sessions and the records in chmods are complete. Removing it needs no disk space.
	watched = "watched"
	// tracked says the same in format 1, of the records in accesses.
	tracked = "tracked"
	// resumed says that a playback has given the job the descriptors in holdings back, unnoticed.
	resumed = "resumed"
)

// readSessions reads the logs in the journal of an epoch.
func readSessions(dir int, journal string) (*access.Evidence, error) {
	all, err := list(dir, path.Join(journal, sessions))
	logs := make([][]byte, len(all))
	for i, name := range all {
		if err == nil {
			logs[i], err = os.ReadFile(in(dir, path.Join(journal, sessions, name)))
		}
	}
	return access.Merge(logs), err
}

// parseAccess reads a record in accesses.
func parseAccess(text string) (a access.Verdict) {
	if _, err := fmt.Sscan(text, &a.State, &a.Left.Size, &a.Left.Mtime); err != nil || a.State == "several" { // nobody saw all closes
		return access.Verdict{State: access.Unknown}
	}
	return a
}

// untrack gives up telling writers apart in this epoch. A rollback then sets aside all that it discards.
func (e *diskEpoch) untrack() {
	if !e.untracked.Load() {
		err := e.table.Remove(watched)
		e.untracked.Store(err == nil)
	}
}

// markShared records that somebody else has written to a file that the job writes.
func (e *diskEpoch) markShared(id fileID, path string) {
	if e.note(record(shared, id), shorten(path)) != nil {
		e.untrack()
	}
}

// markChmod records that the job may change the mode, owner or extended attributes of a file of the epoch.
func (e *diskEpoch) markChmod(id fileID) {
	if _, err := e.table.Put(record(chmods, id), "-"); err != nil {
		e.untrack()
	}
}

// shorten cuts a text to what a symbolic link holds on every file system.
func shorten(text string) string { return text[:min(len(text), 1000)] }

// holding is a record in holdings: how the job had a file open for writing at the epoch.
type holding struct {
	appends bool // and does nothing else
	stamp
	ends uint32 // endsOf a file that is appended to
	path string // in format 1, of a file that is noted at its first write
}

// String returns the text of the record.
func (h holding) String() string {
	return shorten(fmt.Sprintf("%t %d %d %d :%s", h.appends, h.Size, h.Mtime, h.ends, h.path))
}

// parseHolding is the inverse of Holding.String.
func parseHolding(text string) (h holding) {
	text, h.path, _ = strings.Cut(text, ":")
	_, _ = fmt.Sscan(text, &h.appends, &h.Size, &h.Mtime, &h.ends) // what is missing counts as a change in place
	return h
}

// onlyRead reports whether a file has records only because the job has opened it for updating.
func (e *diskEpoch) onlyRead(id fileID) bool {
	a, err := e.attributes(id)
	if err != nil || !e.has(watched) || e.has(resumed) && e.has(record(holdings, id)) || e.has(record(unlinked, id)) || e.has(record(files, id)) {
		return false
	}
	return e.evidence().Judge(string(id), new(a.stamp()), e.v.differ).Read
}

// restartEvidence follows a playback, after which the files are as at the epoch.
func (e *diskEpoch) restartEvidence() error {
	d := e.v.disk
	if err := e.table.Remove(tracked); err != nil {
		return err
	}
	for _, sub := range []string{accesses, sessions} {
		if err := e.v.discard(e.dir.fd, sub); err != nil {
			return err
		}
		if err := d.mkdir(e.dir.fd, sub); err != nil {
			return err
		}
	}
	if e.note(resumed, "-") != nil || e.v.format == 1 || e.note(watched, "-") != nil {
		return e.table.Remove(watched)
	}
	return nil
}
