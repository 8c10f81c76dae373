package bench

// A Slurm of several nodes, on which an ordinary user submits jobs.

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// Nodes is a Slurm of three nodes inside this machine.
type Nodes struct {
	Dir   string   // shared by the nodes, and for the benchmark alone
	Env   []string // by which Slurm's commands find it
	Login []string // the start of a command line that runs the rest as the owner of Dir, where jobs are submitted

	Inits    func() []int            // returns the first process of each node
	PowerOff func() (powerOn func()) // of the second node
}

// site is Nodes with the programs that jobs need.
type site struct {
	slurm
	nodes Nodes
	lam   string
}

// Pieces of scripts, for nodes that share a kernel and cores. onOwnCore stands between a launcher and its program.
const (
	overTCP   = "export UCX_TLS=tcp,self\n"
	onOwnCore = `sh -c 'exec taskset -c ${OMPI_COMM_WORLD_RANK:-$PMI_RANK} "$@"' sh`
)

// allocation returns the options of sbatch for one task on each of some nodes.
func allocation(nodes int, limit time.Duration) []string {
	return []string{"--nodes=" + strconv.Itoa(nodes), "--ntasks-per-node=1", "--cpus-per-task=2", "--time=" + strconv.Itoa(int(limit.Minutes()))}
}

// onNodes measures on a site, or adds a row that says why it cannot.
func (s *speed) onNodes(title string, measure func(site) error) (err error) {
	missing := errors.New("no Slurm was given")
	if s.WithNodes != nil {
		missing = s.WithNodes(func(n Nodes) {
			at := site{slurm{n.Dir, n.Env, n.Login}, n, filepath.Join(n.Dir, "programs", filepath.Base(s.Lam))}
			// The user may be unable to read the programs where they are.
			err = errors.Join(os.CopyFS(filepath.Dir(at.lam), os.DirFS(filepath.Dir(s.Lam))), unpack(n.Dir),
				os.Chmod(at.path("melt.lammps"), 0o644)) //nolint:gosec // likewise
			if err == nil {
				err = measure(at)
			}
		})
	}
	if missing != nil {
		s.add(title, "", Sample{}, "skipped: "+oneLine(missing))
	}
	return err
}
