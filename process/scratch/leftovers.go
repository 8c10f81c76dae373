package scratch

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// Scratch files with fixed names stay on a node when a job leaves it, as other jobs may use them. If the job comes
// back, they are outdated. So each pod keeps a record of them on its node, and locks it for as long as it lives.
// The record is not synced, and may be lost: then the files count as somebody else's.

const (
	// recordStem begins the paths of all records, and has the version of their format.
	recordStem = "/var/tmp/.lampause.scratch-1-"
	// recordPatience bounds the wait for another pod that is removing this one's leftovers.
	recordPatience = 5 * time.Second
)

// record lists the files with fixed names that a pod had created on this node at an epoch.
type record struct {
	Epoch job.Epoch  `json:"epoch"`
	Names []leftover `json:"names"` // directories before their entries

	// The pod may have made more changes between these times. Until is 0 if it was killed.
	From  int64 `json:"from_ns"`
	Until int64 `json:"until_ns"`
}

type leftover struct {
	Path  []byte `json:"path"` // need not be UTF-8
	Mode  uint32 `json:"mode"`
	Size  int64  `json:"size_bytes"` // -1 if it is not known
	Mtime int64  `json:"mtime_ns"`
	Whole bool   `json:"whole,omitempty"` // as in image.Place
}

func (l *leftover) unchanged(st *unix.Stat_t) bool {
	return st.Mode == l.Mode && st.Mtim.Nano() == l.Mtime && (l.Size < 0 || st.Size == l.Size)
}

// recordPrefix is followed by the number of the pod.
func (t *Tracker) recordPrefix() string {
	return fmt.Sprintf("%s%.8x-", recordStem, sha256.Sum256(fmt.Append(nil, t.Owner, t.Scope.Home, t.Scope.JobID, ".", t.Scope.Task)))
}

// lockRecord opens and locks a record of this user.
//
// Expected errors: EWOULDBLOCK; ENOENT; EPERM; those of open(2).
func lockRecord(path string, flags int) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW|unix.O_NONBLOCK|flags, 0o600)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	switch err = errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.Fstat(int(f.Fd()), &st)); {
	case err != nil:
	case int(st.Uid) != os.Geteuid() || st.Nlink > 1:
		err = unix.EPERM
	case st.Nlink == 0:
		err = unix.ENOENT
	default:
		return f, nil
	}
	return nil, errors.Join(err, f.Close())
}

// recordNames replaces the pod's record by the names of an epoch. The caller holds t.mu.
func (t *Tracker) recordNames(m *image.Manifest) {
	if t.Scope.JobID == "" { // no batch system moves it
		return
	}
	t.record = record{Epoch: m.Epoch, From: time.Now().UnixNano()}
	unique := map[string]bool{} // a restart recognises these by their names
	for _, at := range m.Places {
		unique[at.Path] = at.Created && t.Scope.Unique(at.Path, at.Mode) || unique[filepath.Dir(at.Path)]
		if !at.Created || at.Times == nil || unique[at.Path] || job.Within(at.Path, t.Scope.PerJob) {
			continue
		}
		if at.Data == 0 {
			at.Size = -1
		}
		t.record.Names = append(t.record.Names, leftover{[]byte(at.Path), at.Mode, at.Size, at.Times[1], at.Whole})
	}
	if t.recordFile == nil && len(t.record.Names) > 0 {
		sweepRecords()
		t.recordFile, _ = lockRecord(fmt.Sprint(t.recordPrefix(), m.Pod), os.O_CREATE) // else there is no record
	}
	t.saveRecord()
}

func (t *Tracker) saveRecord() {
	if f := t.recordFile; f != nil && f.Truncate(0) == nil {
		text, _ := json.Marshal(&t.record) // numbers and bytes
		_, _ = f.WriteAt(text, 0)          // an incomplete record is ignored
	}
}

// obsolete reports whether none of the files are left.
func (r *record) obsolete() bool {
	return !slices.ContainsFunc(r.Names, func(l leftover) bool { return unix.Lstat(string(l.Path), &unix.Stat_t{}) == nil })
}

// sweepRecords removes the user's obsolete records, of jobs that have ended on other nodes.
func sweepRecords() {
	paths, _ := filepath.Glob(recordStem + "*") // the pattern is good
	for _, path := range paths {
		if f, err := lockRecord(path, 0); err == nil {
			if r := new(record); json.NewDecoder(f).Decode(r) == nil && r.obsolete() {
				os.Remove(path)
			}
			f.Close()
		}
	}
}

// Finish notes that the program has come to its end, so that its files are no leftovers.
func (t *Tracker) Finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.record.Names = nil
}

// Close completes the pod's record, or removes it if none of its files are left.
func (t *Tracker) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.recordFile
	if f == nil {
		return
	}
	if t.record.Epoch != 0 { // else the restart has failed, and the record is that of an earlier run
		t.record.Until = time.Now().UnixNano()
		t.saveRecord()
		if t.record.obsolete() {
			os.Remove(f.Name())
		}
	}
	f.Close()
	t.recordFile = nil
}

// Leftovers is what earlier runs of a job have left on this node.
type Leftovers struct {
	Outdated map[string]bool // paths of the image whose files nobody has changed since
	Doubtful []string        // not in the image, and changed at a time when the job may have done so
}

// Reclaim prepares this node for a restart from m. It removes the unchanged files that the job has left here, and
// has since removed or taken to another node.
//
// Expected errors: ctx's.
func (t *Tracker) Reclaim(ctx context.Context, m *image.Manifest) (Leftovers, error) {
	found := Leftovers{Outdated: map[string]bool{}}
	if t.Scope.JobID == "" {
		return found, nil
	}
	wanted := map[string]uint32{}
	for _, at := range m.Places {
		wanted[at.Path] = at.Mode & unix.S_IFMT
	}
	paths, _ := filepath.Glob(t.recordPrefix() + "*") // the pattern is good
	for _, path := range paths {
		own := path == fmt.Sprint(t.recordPrefix(), m.Pod)
		f, err := lockRecord(path, 0)
		for end := time.Now().Add(recordPatience); own && errors.Is(err, unix.EWOULDBLOCK) && time.Now().Before(end); f, err = lockRecord(path, 0) {
			if !wait.Sleep(ctx, 20*time.Millisecond) {
				return found, ctx.Err()
			}
		}
		if err != nil { // its pod lives here, or it is gone
			continue
		}
		var r record
		doubts := len(found.Doubtful)
		if json.NewDecoder(f).Decode(&r) == nil && (!own || r.Epoch != m.Epoch) { // else the journal knows what has changed
			r.reclaim(wanted, &found)
		}
		if own {
			t.mu.Lock()
			t.recordFile = f
			t.mu.Unlock()
			continue
		}
		if len(found.Doubtful) == doubts {
			os.Remove(path)
		}
		f.Close()
	}
	return found, nil
}

// reclaim deals with the files of one record. wanted has the types of the image's files.
func (r *record) reclaim(wanted map[string]uint32, found *Leftovers) {
	recorded := map[string]bool{}
	doubt := func(path string) {
		var st unix.Stat_t
		if wanted[path] == 0 && unix.Lstat(path, &st) == nil && st.Ctim.Nano() >= r.From-int64(time.Minute) && (r.Until == 0 || st.Ctim.Nano() <= r.Until) {
			found.Doubtful = append(found.Doubtful, path)
		}
	}
	for _, l := range slices.Backward(r.Names) {
		path, kind := string(l.Path), l.Mode&unix.S_IFMT
		var st unix.Stat_t
		if recorded[path] = true; unix.Lstat(path, &st) != nil {
			continue
		}
		switch {
		case kind == unix.S_IFDIR:
			entries, _ := os.ReadDir(path) // else the job cannot see them either
			for _, e := range entries {
				if name := filepath.Join(path, e.Name()); l.Whole && !recorded[name] {
					doubt(name)
				}
			}
			if wanted[path] != kind {
				_ = unix.Rmdir(path) // unless it holds the files of others
			}
		case !l.unchanged(&st):
			doubt(path)
		case wanted[path] == kind && kind != unix.S_IFLNK: // a link is made again, with its present target
			found.Outdated[path] = true
		default: // the job has created it, and nobody has changed it since
			_, _ = new(aside.Store).Apply(aside.Change{Path: path, Removes: true, Writer: aside.Job, Do: func() error { return os.Remove(path) }})
		}
	}
}
