package scratchdir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// ChosenTemp returns the $TMPDIR of an environment, which a job keeps. Only a job without one gets a private directory.
func ChosenTemp(env []string) (dir string) {
	for _, v := range env {
		if value, ok := strings.CutPrefix(v, "TMPDIR="); ok {
			dir = value
		}
	}
	return dir
}

// classifyTemp decides what dir, the resolved $TMPDIR, is to the job. On a file server, and in or above one of durable,
// it is an ordinary directory, which a journal covers. Any other is scratch space.
func (s *Scope) classifyTemp(dir, user string, durable []string) {
	ordinary := len(dir) <= 1 || !filesys.KindAt(dir).Local() || job.Within(dir, durable) || holdsAny(dir, durable)
	if ordinary && s.Named["TMPDIR"] == "" {
		return
	}
	s.Temp, s.Lasting = dir, s.Named["TMPDIR"] != "" && !slices.Contains(s.PerJob, dir) && !isGenerated(dir, user)
}

// StoreTempWhole is for a job that has no journal to tell which files it creates. All of its $TMPDIR then moves, unless
// other jobs are likely to use that, too, or the working directory work is in it.
func (s *Scope) StoreTempWhole(work string) {
	if dir := s.Named["TMPDIR"]; dir != "" && !s.Lasting && !slices.Contains(s.PerJob, dir) && !within(resolve(work), dir) {
		s.PerJob = append(s.PerJob, dir)
	}
}

// MakeTemp creates the directory dir, a job's $TMPDIR, on a node that lacks it. If the user may not do that on the
// node's own disk, as where a site makes one for each run, it returns the path at which the job needs a stand-in.
// A directory on a file server gets none: its nodes would no longer share their files.
func MakeTemp(dir string) (standIn string) {
	if !filepath.IsAbs(dir) || os.MkdirAll(dir, 0o700) == nil {
		return ""
	}
	dir = filepath.Clean(dir)
	above := dir
	for above != "/" && unix.Access(above, unix.F_OK) != nil {
		above = filepath.Dir(above)
	}
	if info, err := os.Stat(above); err != nil || !info.IsDir() || above == "/" || !filesys.KindAt(above).Local() {
		return ""
	}
	return resolve(above) + dir[len(above):]
}

// UseStandIn records that a directory of the job's own is mounted at dir, a result of MakeTemp.
func (s *Scope) UseStandIn(dir string) {
	s.Temp, s.StandIn, s.PerJob = dir, true, append(s.PerJob, dir)
}
