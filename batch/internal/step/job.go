package step

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/mpi/remote"
)

// DirVariable names a directory in the checkpoint, for the registry of the job's steps.
const DirVariable = "LAM_STEP_DIR"

// Job is the Slurm job as the caller of srun sees it.
type Job struct {
	ID    string
	Nodes layout.Allocation
	Site  site.Config
	Env   map[string]string
	Dir   string // the caller's working directory
	Umask int

	here    string // the caller's node
	address string // by which other nodes reach it
	soleID  string // the value of IDVariable
	inPod   bool
	link    string // of the pod
}

// ReadJob describes the job from an environment and from this process.
//
// Expected errors: those of layout.ReadAllocation; a working directory that is gone.
func ReadJob(environ []string) (j *Job, err error) {
	j = &Job{Env: variables(environ), Umask: unix.Umask(0o077), address: "127.0.0.1"}
	unix.Umask(j.Umask)
	getenv := func(name string) string { return j.Env[name] }
	j.ID, j.Site = cmp.Or(getenv("SLURM_JOB_ID"), getenv("SLURM_JOBID")), site.Read(getenv)
	j.soleID = getenv(IDVariable)
	delete(j.Env, IDVariable)
	if j.Nodes, err = layout.ReadAllocation(getenv); err != nil {
		return nil, err
	}
	if j.Dir, err = unix.Getwd(); err != nil {
		return nil, fmt.Errorf("working directory: %w", err)
	}
	if self, ok := remote.Self(); ok {
		j.here, j.address, j.inPod = self.Name, self.IP.String(), true
		j.link = rankenv.LinkOf(self.IP)
	} else if j.here = getenv("SLURMD_NODENAME"); !j.Nodes.Has(j.here) {
		j.here = j.Nodes[0].Name
	}
	return j, nil
}

func variables(environ []string) map[string]string {
	env := map[string]string{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	return env
}

func (j *Job) dial(ctx context.Context, host string) (*node.Conn, error) {
	return node.Dial(ctx, host, host == j.here)
}

// registryPlace returns the node and the path of the job's registry.
func (j *Job) registryPlace() (host, path string) {
	name := ".lam-steps-" + filepath.Base(j.ID)
	if j.inPod {
		return j.Nodes[0].Name, filepath.Join(remote.Dir, name)
	}
	return j.here, filepath.Join(cmp.Or(j.Env[DirVariable], os.TempDir()), name)
}

// within resolves a path without cleaning it, which would be wrong behind a symbolic link.
func within(dir, path string) string {
	switch {
	case path == "":
		return dir
	case filepath.IsAbs(path):
		return path
	}
	return dir + "/" + path
}
