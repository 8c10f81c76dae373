package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

const (
	committedName = "COMMITTED"

	// maxCommitted bounds a COMMITTED record, in bytes.
	maxCommitted = 64 << 20
)

// Commit is the COMMITTED record of an epoch: what a fresh cluster needs to
// restart the job without the log that committed it.
type Commit struct {
	Version   int                     `json:"version"`
	Job       job.ID                  `json:"job"`
	Epoch     job.Epoch               `json:"epoch"`
	RaftIndex uint64                  `json:"raft_index"` // index of the log when it reported the commit
	SetDigest string                  `json:"set_digest"` // SetDigest(Pods)
	Pods      map[job.PodIndex]string `json:"pods"`       // Written.Digest by pod, all pods of the job
	Record    json.RawMessage         `json:"record"`     // the job record, opaque here

	// Brief says that Pods and Record are left out. They grow with the job, so only some nodes of a large one
	// keep them.
	Brief bool `json:"brief,omitempty"`
}

// consistent reports whether c agrees with itself.
func (c *Commit) consistent() bool {
	if c.Brief {
		return c.SetDigest != "" && len(c.Pods) == 0
	}
	return c.SetDigest == SetDigest(c.Pods)
}

// SetDigest returns the digest of a whole epoch from those of its pods.
func SetDigest(pods map[job.PodIndex]string) string {
	files := make(map[string]job.File, len(pods))
	for _, p := range slices.Collect(maps.Keys(pods)) {
		files[podName(int(p))] = job.File{SHA256: pods[p]}
	}
	return listDigest(files)
}

// MarkCommitted makes the COMMITTED record of c.Epoch, durably. The epoch must be stored here at
// least in part. Repeating it is harmless; a newer record of the same images, by its RaftIndex,
// replaces the one that is there. A whole record replaces a brief one, and a brief one replaces none.
//
// Expected errors: ErrCorrupt when c contradicts itself or the record that is
// there, ErrVersion when that is of another version, fs.ErrNotExist without images,
// those of the file system.
func (d *JobDir) MarkCommitted(c Commit) error {
	c.Version = Version
	if c.Job != d.id || !c.consistent() {
		return fmt.Errorf("%w: commit of job %d epoch %d does not match its digests", ErrCorrupt, c.Job, c.Epoch)
	}
	if old, err := d.Committed(c.Epoch); errors.Is(err, ErrVersion) {
		return err
	} else if err == nil {
		if old.SetDigest != c.SetDigest {
			return fmt.Errorf("%w: job %d epoch %d is committed with other digests", ErrCorrupt, c.Job, c.Epoch)
		}
		if c.Brief || !old.Brief && old.RaftIndex >= c.RaftIndex {
			return nil
		}
	}
	dir, err := openDirBeneath(d.dir, epochName(c.Epoch))
	if err != nil {
		return fmt.Errorf("job %d: commit: %w", d.id, err)
	}
	text, err := json.Marshal(c)
	if err == nil {
		line := fmt.Appendf(text, "\n%016x\n", xxh3.Hash(text))
		err = replaceFile(dir, committedName, line, d.step)
	}
	if err = errors.Join(err, dir.Close()); err != nil {
		return fmt.Errorf("job %d: commit epoch %d: %w", d.id, c.Epoch, err)
	}
	return nil
}

// Committed returns the COMMITTED record of epoch.
//
// Expected errors: ErrNotCommitted, ErrCorrupt, ErrVersion, those of the file
// system.
func (d *JobDir) Committed(epoch job.Epoch) (Commit, error) {
	dir, err := openDirBeneath(d.dir, epochName(epoch))
	if errors.Is(err, fs.ErrNotExist) {
		return Commit{}, fmt.Errorf("job %d epoch %d: %w", d.id, epoch, ErrNotCommitted)
	}
	if err != nil {
		return Commit{}, err
	}
	defer dir.Close()
	b, err := readBeneath(dir, committedName, maxCommitted)
	if errors.Is(err, fs.ErrNotExist) {
		return Commit{}, fmt.Errorf("job %d epoch %d: %w", d.id, epoch, ErrNotCommitted)
	}
	if err != nil {
		return Commit{}, fmt.Errorf("job %d epoch %d: %w", d.id, epoch, err)
	}
	c, err := parseCommit(b)
	if errors.Is(err, ErrVersion) {
		return Commit{}, fmt.Errorf("%s: %w", filepath.Join(d.Path(), epochName(epoch)), err)
	}
	if err == nil && c.Epoch != epoch {
		err = fmt.Errorf("%w: record of epoch %d", ErrCorrupt, c.Epoch)
	}
	if err != nil {
		return Commit{}, fmt.Errorf("job %d epoch %d: %w", d.id, epoch, err)
	}
	return c, nil
}

func parseCommit(b []byte) (Commit, error) {
	const tail = 18 // newline, 16 digits, newline
	if len(b) < tail {
		return Commit{}, fmt.Errorf("%w: COMMITTED record ends early", ErrCorrupt)
	}
	text := b[:len(b)-tail]
	if string(b[len(text):]) != fmt.Sprintf("\n%016x\n", xxh3.Hash(text)) {
		return Commit{}, fmt.Errorf("%w: checksum of the COMMITTED record", ErrCorrupt)
	}
	if err := statefile.Format(Version).Check(committedName, text); err != nil {
		return Commit{}, fmt.Errorf("%w: %w", ErrVersion, err)
	}
	var c Commit
	if err := Decode("COMMITTED record", text, &c); err != nil {
		return Commit{}, err
	}
	if err := checkVersion("COMMITTED record", c.Version); err != nil {
		return Commit{}, err
	}
	if !c.consistent() {
		return Commit{}, fmt.Errorf("%w: digests of the COMMITTED record", ErrCorrupt)
	}
	return c, nil
}
