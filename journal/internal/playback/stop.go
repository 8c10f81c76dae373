package playback

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A stop happens close to a time limit, hence these bounds.
const (
	mostExamined  = 500      // files that are sampled and copied; of the others only the stamp is recorded
	largestAtStop = 4 << 20  // bytes of one copy
	allAtStop     = 32 << 20 // bytes of all copies
)

// hasWrittenLog is false where a release that records no accesses witnesses the job.
func (s *survey) hasWrittenLog() bool {
	logs, _ := s.v.Links(store.WrittenLog)
	return len(logs) > 0
}

// A job that crashes records no stop. Instead its nodes touch the counter while they live, and a file that was
// written long after that was not written by them. Both times are the file system's.
const (
	HeartbeatEvery = 10 * time.Second
	heartbeatLost  = 2 * time.Minute
)

// outlived reports whether a file was written long after the job's last heartbeat.
func (s *survey) outlived(f located) bool {
	return s.tracked && time.Unix(min(f.Stat.Mtime.Sec, f.Stat.Ctime.Sec), 0).Sub(s.alive) > heartbeatLost
}

// editedAfterMove reports whether a new file that the job has moved out of its directories was written after the
// job had ended. Nothing else shows who wrote to it there.
func (s *survey) editedAfterMove(f located) bool {
	return !s.v.Covers(f.path) && !s.history(f.ID).old && time.Unix(f.Stat.Mtime.Sec, 0).Sub(s.alive) > HeartbeatEvery+time.Second
}

// stopRecord is how a job left its files.
type stopRecord struct {
	Files []stoppedFile `json:"files"`
}

type stoppedFile struct {
	Path    []byte    `json:"path"` // need not be UTF-8
	ID      vfs.ID    `json:"id"`
	Stamp   vfs.Stamp `json:"stamp"`
	Mode    uint32    `json:"mode"`
	Samples string    `json:"samples,omitempty"`
	Copied  bool      `json:"copied,omitempty"`
}

// RecordStop records how the stopped job has left its files, unless there is such a record.
func (r Rollback) RecordStop(ctx context.Context) error {
	if f, err := r.v.LookFresh(r.v.Place.FD, store.Stop); err != nil || f.ID != vfs.Nothing || r.v.IsPlaying() {
		return err
	}
	s, err := r.survey(ctx, 0)
	if err != nil {
		return err
	}
	defer s.close()
	if len(s.layers) == 0 {
		return nil
	}
	if err := unix.Mkdirat(r.v.Place.FD, store.Stop, 0o700); errors.Is(err, unix.EEXIST) {
		return nil // another node was quicker
	} else if err != nil {
		return err
	}
	var rec stopRecord
	seen, budget := map[string]bool{}, int64(allAtStop)
	for _, p := range s.pathsOfJob() {
		if seen[p] || ctx.Err() != nil {
			continue
		}
		seen[p] = true
		f, err := r.v.LookFresh(unix.AT_FDCWD, p)
		if err != nil || !f.Is(unix.S_IFREG) {
			continue
		}
		was := stoppedFile{Path: []byte(p), ID: f.ID, Stamp: f.Stamp(), Mode: uint32(f.Stat.Mode) & 0o7777}
		if len(rec.Files) < mostExamined {
			was.examine(r.v, &budget)
		}
		rec.Files = append(rec.Files, was)
	}
	return statefile.ReplaceJSON(vfs.PathIn(r.v.Place.FD, store.StopList), rec)
}

// pathsOfJob lists the files that a rollback to some epoch would restore, those of the newest first.
func (s *survey) pathsOfJob() (paths []string) {
	last := s.layers[len(s.layers)-1]
	var older []string
	for _, hold := range last.holdings {
		paths = append(paths, hold.Path)
	}
	for id, f := range s.present {
		if _, held := last.holdings[id]; held || last.accesses[id].State != access.None {
			paths = append(paths, f.path)
		} else if h := s.history(id); h.written || h.inPlace {
			older = append(older, f.path)
		}
	}
	paths = append(paths, older...)
	for i := range paths {
		paths[i] = s.v.Follow(paths[i])
	}
	return slices.DeleteFunc(paths, func(p string) bool { return !s.v.Covers(p) })
}

// examine samples a file, and copies it if it is small. Where that fails, every change is a conflict.
func (was *stoppedFile) examine(v *store.Volume, budget *int64) {
	from, err := os.Open(string(was.Path))
	if err != nil {
		return
	}
	defer from.Close()
	size := was.Stamp.Size
	if was.Samples = store.SamplesOf(from, size, 0); size > min(largestAtStop, *budget) || v.Space.Affords(size) != nil {
		return
	}
	*budget -= size
	if to, err := v.Disk.Create(v.Place.FD, store.Record(store.Stop, was.ID), 0); err == nil {
		was.Copied = errors.Join(vfs.CopySparse(to, from, size), to.Truncate(size), to.Close()) == nil
	}
}

// DropStop discards the record of a stop: the job runs again.
func DropStop(v *store.Volume) error {
	_ = unix.UtimesNanoAt(v.Place.FD, store.Counter, nil, 0) // its first heartbeat
	for _, name := range []string{store.Stop, outside.StopLog} {
		f, err := v.LookFresh(v.Place.FD, name)
		if err == nil && f.ID != vfs.Nothing {
			err = v.Discard(v.Place.FD, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readStop returns the record of the last stop, which is empty if the job has run since.
func (r Rollback) readStop() (rec stopRecord, err error) {
	text, err := os.ReadFile(vfs.PathIn(r.v.Place.FD, store.StopList))
	if vfs.Vanished(err) || r.v.IsPlaying() {
		return rec, nil
	}
	if err == nil {
		err = store.PlaceFormat.Unmarshal(path.Join(r.v.Place.Path, store.StopList), text, &rec)
	}
	for i := range rec.Files {
		rec.Files[i].Path = []byte(r.v.Follow(string(rec.Files[i].Path)))
	}
	return rec, err
}

// copy returns the contents at the stop, and whether they were kept.
func (was stoppedFile) copy(v *store.Volume) ([]byte, bool) {
	text, err := os.ReadFile(vfs.PathIn(v.Place.FD, store.Record(store.Stop, was.ID)))
	return text, was.Copied && err == nil && int64(len(text)) == was.Stamp.Size
}

// compare says what has happened to a file since the stop; "" if its contents are the same.
func (was stoppedFile) compare(v *store.Volume) (now vfs.File, what string) {
	now, err := v.LookFresh(unix.AT_FDCWD, string(was.Path))
	switch {
	case err != nil || now.ID == vfs.Nothing:
		return now, planner.WasRemoved
	case now.ID == was.ID && !v.Differ(was.Stamp, now.Stamp()):
		return now, ""
	}
	switch verdict := was.compareContents(v, now); {
	case verdict == filever.Same:
		return now, ""
	case now.ID != was.ID:
		return now, planner.WasReplaced
	case verdict == filever.Appended:
		return now, planner.WasAppended
	}
	return now, planner.WasChanged
}

// adoptRestored is for open files that somebody has removed and put back since the stop, as by gzip and gunzip: each
// new file takes over the records of the old one. It reports whether there was such a file; the survey is then out of date.
func (s *survey) adoptRestored() (adopted bool, err error) {
	for _, was := range s.stop.Files {
		if _, held := s.holding(was.ID); !held || s.layers[0].index.Now(was.ID) != was.ID {
			continue
		}
		if now, what := was.compare(s.v); what == "" && now.ID != was.ID && !s.history(now.ID).old {
			if err := s.v.TakeOver(was.ID, now.ID); err != nil {
				return false, err
			}
			adopted = true
		}
	}
	return adopted, nil
}

// asLeft gives a file the time that it had at the stop, if only that has changed.
func (s *survey) asLeft(f vfs.File) vfs.File {
	for _, was := range s.stop.Files[:min(len(s.stop.Files), mostExamined)] {
		if was.ID == f.ID && was.Stamp != f.Stamp() && was.Stamp.Size == f.Stamp().Size && was.Copied {
			if now, what := was.compare(s.v); what == "" && now.ID == f.ID {
				t := unix.NsecToTimespec(was.Stamp.Mtime)
				f.Stat.Mtime.Sec, f.Stat.Mtime.Nsec = t.Sec, uint32(t.Nsec)
			}
		}
	}
	return f
}

// compareContents goes by the copy, or else by the samples, if all were read and it is still the same file.
func (was stoppedFile) compareContents(v *store.Volume, now vfs.File) filever.Verdict {
	old, kept := was.copy(v)
	then := filever.Version{Size: was.Stamp.Size, Mtime: was.Stamp.Mtime, Sum: was.Samples, Whole: kept}
	sum := func(f *os.File, size int64) (string, error) { return store.SamplesOf(f, size, 0), nil }
	switch {
	case !now.Is(unix.S_IFREG), !kept && (now.ID != was.ID || was.Samples == "" || strings.Contains(was.Samples, "-")):
		return filever.Unknown
	case kept:
		then.Sum, sum = string(old), func(f *os.File, _ int64) (string, error) {
			err := vfs.ReadPadded(f, old, 0)
			return string(old), err
		}
	}
	return filever.Compare(then, filever.At(string(was.Path), then.Size, sum))
}
