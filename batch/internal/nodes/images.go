package nodes

import (
	"crypto/rand"
	"errors"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// storage describes the two places where the nodes of a job can write their images. Sizes are in bytes.
type storage struct {
	memory  int64 // that the job has on a node
	nodes   int64 // that have ranks
	local   int64 // room in the state directory of a node
	kind    filesys.Kind
	shared  int64 // room in the directory of the job
	links   bool  // that directory takes hard links
	resumes bool  // it has a checkpoint already
	often   bool  // the job has a use for checkpoints between those that are stored, as for a recovery on a spare
}

// direct reports whether images are written straight to the job's directory. How much of its memory a program
// will use is unknown, so the place wins that has room for more of it.
func (s storage) direct() bool {
	const epochs, holders = 2, 2 // the next epoch is written beside the newest; a node also holds a replica
	if s.kind.InMemory() {       // the program may need that memory
		return true
	}
	local, shared := s.local/(epochs*holders), s.shared/s.nodes
	if !s.resumes {
		shared /= epochs
	}
	if !s.links {
		shared /= holders + 1
	}
	onServer := s.kind.NetworkName() != ""
	if onServer {
		local /= s.nodes
	}
	if min(local, shared) < s.memory {
		return shared > local
	}
	return s.links && (onServer || !s.often)
}

// commonDir makes the directory in step to which the nodes write their images in this run. It returns "" if they
// use their state directories. The name is new in each run, so a node of an earlier one cannot write there.
func (n *Engine) commonDir(step string, resumes bool) string {
	dir := filepath.Join(step, ledger.NodesPrefix+rand.Text()[:8])
	if os.Mkdir(dir, 0o700) != nil { // the first checkpoint reports why
		return ""
	}
	env := n.Env.Get
	s := storage{
		nodes: int64(max(1, len(n.On.Hosts)-n.On.Spares)), local: roomAt(n.On.StateDir), shared: roomAt(dir), links: takesLinks(dir), resumes: resumes,
		often: n.On.Spares > 0 || env("LAM_NO_SPARE") != "" || env("LAM_CKPT_INTERVAL") != "",
	}
	_, state, _ := filesys.Nearest(n.On.StateDir) // after an error it has no room either
	s.kind, s.memory = state.Kind, n.Allocation.NodeMemory()
	if host := new(unix.Sysinfo_t); s.memory == 0 && unix.Sysinfo(host) == nil {
		s.memory = int64(host.Totalram) * int64(host.Unit) //nolint:gosec // far below the limit
	}
	if s.direct() {
		return dir
	}
	_ = os.RemoveAll(dir) // else the next run does
	return ""
}

// roomAt returns the bytes that images may take in a directory; 0 if that is unknown.
func roomAt(dir string) int64 {
	s, err := image.SpaceAt(dir)
	if err == nil && s.Size == 0 {
		return math.MaxInt64
	}
	return int64(min(s.Free, math.MaxInt64))
}

// takesLinks tries a hard link from one directory below dir to another, which AFS and some FUSE servers refuse.
func takesLinks(dir string) bool {
	below := filepath.Join(dir, ".probe")
	file, link := below+"-file", filepath.Join(below, "link")
	err := errors.Join(os.Mkdir(below, 0o700), os.WriteFile(file, nil, 0o600), os.Link(file, link))
	_ = errors.Join(os.RemoveAll(below), os.Remove(file)) // they go with dir
	return err == nil
}
