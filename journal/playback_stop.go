package journal

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/filever"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
)

// Beside the epochs.
const (
	stopDir  = "stop"            // how the job left its files: stopList, and copies of small ones under their IDs
	stopList = stopDir + "/list" // a stopRecord
)

// A stop happens close to a time limit, hence these bounds.
const (
	mostExamined  = 500      // files that are sampled and copied; of the others only the stamp is recorded
	largestAtStop = 4 << 20  // bytes of one copy
	allAtStop     = 32 << 20 // bytes of all copies
)

// hasWrittenLog is false where a release that records no accesses witnesses the job.
func (s *survey) hasWrittenLog() bool {
	logs, _ := s.v.links(writtenLog)
	return len(logs) > 0
}

// A job that crashes records no stop. Instead its nodes touch the counter while they live, and a file that was
// written long after that was not written by them. Both times are the file system's.
const (
	heartbeatEvery = 10 * time.Second
	heartbeatLost  = 2 * time.Minute
)

// outlived reports whether a file was written long after the job's last heartbeat.
func (s *survey) outlived(f located) bool {
	return s.tracked && time.Unix(min(f.st.Mtime.Sec, f.st.Ctime.Sec), 0).Sub(s.alive) > heartbeatLost
}

// editedAfterMove reports whether a new file that the job has moved out of its directories was written after the
// job had ended. Nothing else shows who wrote to it there.
func (s *survey) editedAfterMove(f located) bool {
	return !s.v.covers(f.path) && !s.history(f.id).old && time.Unix(f.st.Mtime.Sec, 0).Sub(s.alive) > heartbeatEvery+time.Second
}

// stopRecord is how a job left its files.
type stopRecord struct {
	Files []stoppedFile `json:"files"`
}

type stoppedFile struct {
	Path    []byte `json:"path"` // need not be UTF-8
	ID      fileID `json:"id"`
	Stamp   stamp  `json:"stamp"`
	Mode    uint32 `json:"mode"`
	Samples string `json:"samples,omitempty"`
	Copied  bool   `json:"copied,omitempty"`
}

// recordStop records how the stopped job has left its files, unless there is such a record.
func (r rollback) recordStop(ctx context.Context) error {
	if f, err := r.v.lookFresh(r.v.place.fd, stopDir); err != nil || f.id != nothing || r.v.isPlaying() {
		return err
	}
	paths, err := r.pathsOfJob(ctx)
	if err != nil || len(paths) == 0 {
		return err
	}
	if err := unix.Mkdirat(r.v.place.fd, stopDir, 0o700); errors.Is(err, unix.EEXIST) {
		return nil // another node was quicker
	} else if err != nil {
		return err
	}
	var rec stopRecord
	seen, budget := map[string]bool{}, int64(allAtStop)
	for _, p := range paths {
		if seen[p] || ctx.Err() != nil {
			continue
		}
		seen[p] = true
		f, err := r.v.lookFresh(unix.AT_FDCWD, p)
		if err != nil || !f.is(unix.S_IFREG) {
			continue
		}
		was := stoppedFile{Path: []byte(p), ID: f.id, Stamp: f.stamp(), Mode: uint32(f.st.Mode) & 0o7777}
		if len(rec.Files) < mostExamined {
			was.examine(r.v, &budget)
		}
		rec.Files = append(rec.Files, was)
	}
	return statefile.ReplaceJSON(in(r.v.place.fd, stopList), rec)
}

// pathsOfJob lists the files of the job, recent ones first.
func (r rollback) pathsOfJob(ctx context.Context) (paths []string, err error) {
	s, err := r.survey(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer s.close()
	if len(s.layers) == 0 {
		return nil, nil
	}
	logs, err := r.v.links(writtenLog)
	for _, name := range logs {
		text, failed := os.ReadFile(in(r.v.place.fd, name))
		paths, err = append(paths, strings.Split(string(text), "\x00")...), errors.Join(err, failed)
	}
	last := s.layers[len(s.layers)-1]
	for id, f := range s.present {
		_, held := last.holdings[id]
		if recent := last.accesses[id].State != access.None || !s.tracked; held || recent || r.v.isResult(f.path) && s.history(id).written {
			paths = append(paths, f.path)
		}
	}
	for _, hold := range last.holdings {
		paths = append(paths, hold.path)
	}
	for i := range paths {
		paths[i] = r.v.follow(paths[i])
	}
	slices.Reverse(paths)
	return slices.DeleteFunc(paths, func(p string) bool { return !r.v.covers(p) }), err
}

// examine samples a file, and copies it if it is small. Where that fails, every change is a conflict.
func (was *stoppedFile) examine(v *diskVolume, budget *int64) {
	from, err := os.Open(string(was.Path))
	if err != nil {
		return
	}
	defer from.Close()
	size := was.Stamp.Size
	if was.Samples = samplesOf(from, size, 0); size > min(largestAtStop, *budget) || v.space.affords(size) != nil {
		return
	}
	*budget -= size
	if to, err := v.disk.create(v.place.fd, record(stopDir, was.ID), 0); err == nil {
		was.Copied = errors.Join(copySparse(to, from, size), to.Truncate(size), to.Close()) == nil
	}
}

// dropStop discards the record of a stop: the job runs again.
func dropStop(v *diskVolume) error {
	_ = unix.UtimesNanoAt(v.place.fd, counter, nil, 0) // its first heartbeat
	for _, name := range []string{stopDir, outsideStop} {
		f, err := v.lookFresh(v.place.fd, name)
		if err == nil && f.id != nothing {
			err = v.discard(v.place.fd, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readStop returns the record of the last stop, which is empty if the job has run since.
func (r rollback) readStop() (rec stopRecord, err error) {
	text, err := os.ReadFile(in(r.v.place.fd, stopList))
	if vanished(err) || r.v.isPlaying() {
		return rec, nil
	}
	if err == nil {
		err = placeFormat.Unmarshal(path.Join(r.v.place.path, stopList), text, &rec)
	}
	for i := range rec.Files {
		rec.Files[i].Path = []byte(r.v.follow(string(rec.Files[i].Path)))
	}
	rec.Files = slices.DeleteFunc(rec.Files, func(f stoppedFile) bool { return job.Exempt(string(f.Path), r.v.exempt) })
	return rec, err
}

// copy returns the contents at the stop, and whether they were kept.
func (was stoppedFile) copy(v *diskVolume) ([]byte, bool) {
	text, err := os.ReadFile(in(v.place.fd, record(stopDir, was.ID)))
	return text, was.Copied && err == nil && int64(len(text)) == was.Stamp.Size
}

// compare says what has happened to a file since the stop; "" if its contents are the same.
func (was stoppedFile) compare(v *diskVolume) (now file, what string) {
	now, err := v.lookFresh(unix.AT_FDCWD, string(was.Path))
	switch {
	case err != nil || now.id == nothing:
		return now, wasRemoved
	case now.id == was.ID && !v.differ(was.Stamp, now.stamp()):
		return now, ""
	}
	switch verdict := was.compareContents(v, now); {
	case verdict == filever.Same:
		return now, ""
	case now.id != was.ID:
		return now, wasReplaced
	case verdict == filever.Appended:
		return now, wasAppended
	}
	return now, wasChanged
}

// asLeft gives a file the time that it had at the stop, if only that has changed.
func (s *survey) asLeft(f file) file {
	for _, was := range s.stop.Files[:min(len(s.stop.Files), mostExamined)] {
		if was.ID == f.id && was.Stamp != f.stamp() && was.Stamp.Size == f.stamp().Size && was.Copied {
			if now, what := was.compare(s.v); what == "" && now.id == f.id {
				t := unix.NsecToTimespec(was.Stamp.Mtime)
				f.st.Mtime.Sec, f.st.Mtime.Nsec = t.Sec, uint32(t.Nsec)
			}
		}
	}
	return f
}

// compareContents goes by the copy, or else by the samples, if all were read and it is still the same file.
func (was stoppedFile) compareContents(v *diskVolume, now file) filever.Verdict {
	old, kept := was.copy(v)
	then := filever.Version{Size: was.Stamp.Size, Mtime: was.Stamp.Mtime, Sum: was.Samples, Whole: kept}
	sum := func(f *os.File, size int64) (string, error) { return samplesOf(f, size, 0), nil }
	switch {
	case !now.is(unix.S_IFREG), !kept && (now.id != was.ID || was.Samples == "" || strings.Contains(was.Samples, "-")):
		return filever.Unknown
	case kept:
		then.Sum, sum = string(old), func(f *os.File, _ int64) (string, error) {
			err := readPadded(f, old, 0)
			return string(old), err
		}
	}
	return filever.Compare(then, filever.At(string(was.Path), then.Size, sum))
}
