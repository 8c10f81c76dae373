package mpirun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// handover is what a client leaves to the next one when it hangs up, or when the job ends to be
// restarted. With it, the lines that follow the checkpoint are not printed a second time.
type handover struct {
	Ended   bool           `json:"ended"` // every stream was read to its end
	Streams []handedStream `json:"streams"`
}

type handedStream struct {
	Rank    job.Rank `json:"rank"`
	FD      int      `json:"fd"`
	Printed int64    `json:"printed"` // as in positions
	State   dedup    `json:"state"`
}

// handoverFormat is the version of a stored handover.
const handoverFormat statefile.Format = 1

// handoverAge is how long a handover waits for its job to resume.
const handoverAge = 30 * 24 * time.Hour

// handoverPaths returns the possible files for the job with a submission key, the best first: the home
// directory outlives a cluster, and hosts usually share it. As with openPositions, nothing is kept in
// another user's directory.
func (p Process) handoverPaths(key string) (all []string) {
	mine := func(dir string) bool {
		owner, err := control.Owner(dir)
		return key != "" && err == nil && owner == os.Geteuid()
	}
	name := fmt.Sprintf("%016x.json", xxh3.HashString(key))
	if home := getenv(p.Environ, "HOME"); mine(home) {
		all = append(all, filepath.Join(home, ".cache", "lam", "printed", name))
	}
	if mine(p.Dirs.State) {
		all = append(all, filepath.Join(p.Dirs.Printed(), name))
	}
	return all
}

// pruneHandovers removes the old handovers in dir, as far as it can.
func pruneHandovers(dir string) {
	all, _ := os.ReadDir(dir)
	for _, e := range all {
		if st, err := e.Info(); err == nil && filepath.Ext(e.Name()) == ".json" && time.Since(st.ModTime()) > handoverAge {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// handOver stores the state of r at path. printed is what has reached the reader.
func (r *replay) handOver(path string, printed control.Cursor, ranks int) error {
	h := handover{Ended: len(r.streams) == 2*ranks}
	for name, s := range r.streams {
		h.Ended = h.Ended && s.eof
		state := s.dedup
		if s.file {
			state = dedup{Skip: s.Next}
		}
		if printed[name] != s.OpenAt+int64(len(s.Open)) { // the sink has only buffered it
			state.Open = nil
		}
		h.Streams = append(h.Streams, handedStream{Rank: name.Rank, FD: name.FD, Printed: printed[name], State: state})
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	pruneHandovers(filepath.Dir(path))
	return handoverFormat.Save(path, h)
}

// takeOver continues from the handover at path, if there is one, and removes it. It is called after
// resume. It returns the positions that the handover has.
//
// Expected errors: statefile.ErrNewer; those of the file system and of decoding.
func (r *replay) takeOver(path string) (control.Cursor, error) {
	printed := control.Cursor{}
	var h handover
	err := handoverFormat.Load(path, &h)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR) { // none could be stored there
		return printed, nil
	}
	if err != nil {
		return nil, fmt.Errorf("record of printed output: %w; `lam attach --from-start` does without it", err)
	}
	r.handed = true
	if !h.Ended { // output from before the checkpoint may not have been read
		for name := range r.streams {
			printed[name] = 0
		}
		clear(r.streams)
	}
	for _, o := range h.Streams {
		if o.FD != 1 && o.FD != 2 {
			continue
		}
		name := control.Stream{Rank: o.Rank, FD: o.FD}
		s := r.stream(name)
		if s.file && !h.Ended {
			s.Next, printed[name] = o.Printed, o.Printed
		}
		if s.file {
			continue
		}
		if h.Ended && s.Skip > max(o.State.Next, o.State.Reached, o.Printed) { // a client elsewhere has got further
			r.handed = false
			continue
		}
		o.State.rank, o.State.to = s.rank, s.to
		s.dedup, printed[name] = o.State, o.Printed
	}
	return printed, os.Remove(path)
}
