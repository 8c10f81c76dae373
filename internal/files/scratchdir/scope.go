// Package scratchdir decides which files on a node's own disks are a job's scratch files, which move with its
// checkpoints. A [Scope] says where they can be, and [Names] records which ones the job has made there.
// Package process/scratch stores and restores them.
package scratchdir

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// Scope describes the scratch space of a job. All paths are absolute and have no symbolic links.
type Scope struct {
	JobID string `json:"job_id,omitempty"` // of the batch system
	Task  string `json:"task,omitempty"`   // of an array whose other tasks use JobID too
	Home  string `json:"home,omitempty"`

	// Named has the user's local directories that variables such as TMPDIR point to, by variable.
	Named map[string]string `json:"named,omitempty"`
	// PerJob are directories that no other job uses. They move with all their contents.
	PerJob []string `json:"per_job,omitempty"`
	// Private is the directory that lampause made for the program. It moves too, and needs no record of names.
	Private string `json:"private,omitempty"`

	// Temp is the $TMPDIR that the user or site has chosen, if that is scratch space. Others may use it, like /tmp.
	Temp string `json:"temp,omitempty"`
	// Lasting says that Temp is the user's and outlives the job, so a journal covers the files that the job finds there.
	Lasting bool `json:"lasting,omitempty"`
	// StandIn says that this node lacks Temp, and that the pod has a directory of its own at that path.
	StandIn bool `json:"-"`
}

var (
	scratchVariable = regexp.MustCompile(`TMP|TEMP(DIR)?$|SCRATCH|SCRDIR|JOBFS|^LOCAL(DIR)?$`)
	scratchPath     = regexp.MustCompile(`^/(var/tmp|dev/shm|[^/]*(tmp|scratch|local)[^/]*)(/|$)`)
	randomName      = regexp.MustCompile(`^tmp\.[[:alnum:]]{10}$|^tmp\w{8}$`)
	randomSuffix    = regexp.MustCompile(`(?:^tmp|[._-])[[:alnum:]]([[:alnum:]]{5,})$`)
	serialNumber    = regexp.MustCompile(`[0-9]{5}|^[0-9.]+$`)
)

// MatchTransient returns a test for the paths that a site may empty between the runs of a job with an environment: its
// $TMPDIR, wherever that is, and local directories whose names say so.
func MatchTransient(env []string) func(path string) bool {
	var s Scope
	for _, v := range env {
		switch name, value, _ := strings.Cut(v, "="); name {
		case "TMPDIR":
			s.Temp = resolve(value)
		case "HOME":
			s.Home = resolve(value)
		}
	}
	return func(path string) bool {
		return within(path, s.Temp) || s.Temporary(path) && filesys.KindAt(filepath.Dir(path)).Local()
	}
}

// Find returns the scope of a program with the environment env and the working directory work, which is "" for a pod.
// Nothing that contains the home directory, the submit directory or one of durable is scratch space.
func Find(env []string, work string, durable ...string) Scope {
	vars := map[string]string{}
	for _, v := range env {
		name, value, _ := strings.Cut(v, "=")
		vars[name] = value
	}
	s := Scope{Home: resolve(vars["HOME"]), Named: map[string]string{}}
	s.JobID, _, _ = strings.Cut(cmp.Or(vars["SLURM_JOB_ID"], vars["PBS_JOBID"], vars["LSB_JOBID"], vars["JOB_ID"]), ".")
	s.Task = arrayTask(vars)
	ours := func(dir string) bool {
		ofProlog := vars["SLURM_JOB_ID"] != "" && within(resolve(vars["TMPDIR"]), dir) // it runs for each task
		return s.hasJobID(filepath.Base(dir)) && (ofProlog || s.hasTask(filepath.Base(dir)))
	}
	work, submit := resolve(work), SubmitDir(env)
	durable = slices.DeleteFunc(append([]string{s.Home, submit}, durable...), func(dir string) bool { return dir == "" })
	usable := func(dir string) bool {
		return isUsersDir(dir) && filesys.KindAt(dir).Local() && !holdsAny(dir, durable)
	}
	for name, value := range vars {
		if !scratchVariable.MatchString(name) && name != "PBS_JOBDIR" || strings.HasPrefix(name, "LAM_") {
			continue
		}
		switch dir := resolve(value); {
		case name == "TMPDIR" && work != "" && !within(work, dir) && ours(dir) && isUsersDir(dir) && !holdsAny(dir, durable):
			s.Named[name], s.PerJob = dir, append(s.PerJob, dir) // even on a file server, the site removes it after the run
		case name == "PBS_JOBDIR" && ours(dir) && isUsersDir(dir) && !holdsAny(dir, durable): // with sandbox=PRIVATE, likewise
			s.Named[name], s.PerJob = dir, append(s.PerJob, dir)
		case !usable(dir), name == "PBS_JOBDIR":
		case name == "SLURM_TMPDIR", name == "PBS_JOBFS", ours(dir), ours(filepath.Dir(dir)):
			s.Named[name], s.PerJob = dir, append(s.PerJob, dir)
		case name == "TMPDIR" && within(work, dir) && isGenerated(dir, vars["USER"]) && !s.hasJobID(filepath.Base(dir)):
			s.Named[name], s.PerJob = dir, append(s.PerJob, work)
		case !job.Within(dir, durable):
			s.Named[name] = dir
		}
	}
	for dir := work; scratchPath.MatchString(dir) && !job.Within(dir, durable); dir = filepath.Dir(dir) {
		if ours(dir) && usable(dir) {
			s.PerJob = append(s.PerJob, dir)
			break
		}
	}
	slices.Sort(s.PerJob)
	s.PerJob = slices.Compact(s.PerJob)
	s.classifyTemp(resolve(vars["TMPDIR"]), vars["USER"], durable)
	return s
}

// arrayTask returns Scope.Task. Slurm gives the id of an array to one of its tasks, other systems to all.
func arrayTask(vars map[string]string) string {
	if id := vars["SLURM_JOB_ID"]; id != "" && id == vars["SLURM_ARRAY_JOB_ID"] {
		return vars["SLURM_ARRAY_TASK_ID"]
	}
	if task := cmp.Or(vars["SGE_TASK_ID"], vars["LSB_JOBINDEX"]); task != "undefined" && task != "0" {
		return task
	}
	return ""
}

// isGenerated reports whether a directory that the user owns seems to be made for one job, unlike /scratch/$USER.
func isGenerated(dir, user string) bool {
	name := filepath.Base(dir)
	return dir == "/tmp" || name != user && (serialNumber.MatchString(name) || isRandom(name))
}

// isRandom reports whether a name looks as if mktemp chose it.
func isRandom(name string) bool {
	m := randomSuffix.FindStringSubmatch(name)
	return randomName.MatchString(name) && strings.ContainsAny(name, ".0123456789") ||
		m != nil && m[1] != strings.ToLower(m[1]) && m[1] != strings.ToUpper(m[1])
}

// SubmitDir returns the directory from which the batch job was submitted, or "".
func SubmitDir(env []string) string {
	for _, v := range env {
		switch name, dir, _ := strings.Cut(v, "="); name {
		case "SLURM_SUBMIT_DIR", "PBS_O_WORKDIR", "SGE_O_WORKDIR", "LS_SUBCWD":
			return resolve(dir)
		}
	}
	return ""
}

// resolve returns an absolute path without its symbolic links, and "" if there is no such path.
func resolve(path string) string {
	if !filepath.IsAbs(path) {
		return ""
	}
	plain, _ := filepath.EvalSymlinks(path)
	return plain
}

func within(path, dir string) bool { return len(dir) > 1 && job.Within(path, []string{dir}) }

func holdsAny(dir string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return within(path, dir) })
}

func isUsersDir(dir string) bool {
	var st unix.Stat_t
	return len(dir) > 1 && unix.Stat(dir, &st) == nil && st.Mode&(unix.S_IFMT|unix.S_ISVTX) == unix.S_IFDIR &&
		int(st.Uid) == os.Geteuid()
}

func wordsOf(name string) []string {
	return strings.FieldsFunc(name, func(r rune) bool { return strings.ContainsRune("._-", r) })
}

// hasTask reports whether a name with the job's id is not that of the whole array.
func (s *Scope) hasTask(name string) bool {
	words := wordsOf(name)
	return s.Task == "" || slices.Contains(words[slices.Index(words, s.JobID)+1:], s.Task)
}

func (s *Scope) hasJobID(name string) bool {
	words := wordsOf(name)
	return s.JobID != "" && (slices.Contains(words, s.JobID) || slices.Contains(words, "job"+s.JobID))
}

// Unique reports whether no other job would use a name that this job has created with the given mode: it has
// the job's id, or looks as if mktemp chose it.
func (s *Scope) Unique(path string, mode uint32) bool {
	name := filepath.Base(path)
	return s.hasJobID(name) && s.hasTask(name) || mode&0o077 == 0 && isRandom(name)
}

// Removable reports whether a name that the job has created may be removed while the job waits for its next run.
// Disks like /scratch are left alone: on a workstation they hold results, and that run may never come.
func (s *Scope) Removable(path string, mode uint32) bool {
	temporary := job.Within(path, []string{"/tmp", "/var/tmp", "/dev/shm"}) && s.Temporary(path)
	return s.JobID != "" && (temporary || job.Within(path, s.PerJob)) && s.Unique(path, mode)
}

// Temporary reports whether path is in a directory that exists for temporary files, to judge by its name.
func (s *Scope) Temporary(path string) bool {
	return s.Assigned(path) || within(path, s.Temp) || scratchPath.MatchString(path) && !within(path, s.Home)
}

// Assigned reports whether path is in a directory that the site or the script has given to the job.
func (s *Scope) Assigned(path string) bool {
	return job.Within(path, s.PerJob) || job.Within(path, slices.Collect(maps.Values(s.Named)))
}

// Contains reports whether path is in scratch space, for a job whose own directory is work.
func (s *Scope) Contains(path, work string) bool {
	if within(path, s.Private) || within(path, s.Home) && !s.Assigned(path) {
		return false
	}
	if job.Within(path, s.PerJob) {
		return true
	}
	kind := filesys.KindAt(filepath.Dir(path))
	// On a workstation all disks are local, and most of them hold results.
	return kind.Local() && (s.Temporary(path) || kind.InMemory() && !within(path, "/dev") || !filesys.KindAt(work).Local())
}
