package commands

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

// fabric is a value of mpirun's --fabric; "" leaves the choice to mpirun.
type fabric string

func (w *fabric) addTo(f *pflag.FlagSet) {
	f.Var(w, "lam-fabric", "on several nodes, what carries MPI's messages, as for mpirun --fabric; on one they stay in shared memory (default off)")
}

// checkSettings refuses wrong variables of the provider before the job has waited in the queue.
func (w *fabric) checkSettings(ctx context.Context) error {
	if *w == "off" {
		return nil
	}
	if err := rankenv.CheckFabricSettings(ctx, string(*w), os.Environ()); err != nil {
		return cmdline.WithExit(job.ExitConfig, err)
	}
	return nil
}

// Set implements pflag.Value.
func (w *fabric) Set(v string) error {
	if v != job.FabricOFI && v != job.FabricRDMA && v != job.FabricSocket && v != "off" {
		return errors.New("want ofi, rdma, socket or off")
	}
	*w = fabric(v)
	return nil
}

// String implements pflag.Value.
func (w *fabric) String() string { return string(*w) }

// Type implements pflag.Value.
func (w *fabric) Type() string { return "ofi|rdma|socket|off" }

// mpiLibrary is a value of mpirun's --mpi-library, as an absolute path.
type mpiLibrary string

// libraryFlag has no preset: a library is replaced only for those who ask.
const libraryFlag = "lam-mpi-library"

func (l *mpiLibrary) addTo(f *pflag.FlagSet) {
	f.Var(l, libraryFlag, "on several nodes, with --lam-fabric: programs of an MPICH without libfabric get the MPI libraries in `DIR` in place of their own; no variable presets it")
}

// checkLibrary refuses a wrong --lam-mpi-library before the job has waited in the queue.
func (o *options) checkLibrary(getenv func(string) string) error {
	if o.mpiLibrary == "" {
		return nil
	}
	if cmp.Or(string(o.fabric), getenv("LAM_FABRIC"), "off") == "off" {
		return cmdline.Usage("--lam-mpi-library: needs --lam-fabric=ofi, rdma or socket")
	}
	if _, err := mpilib.FindSubstitute(string(o.mpiLibrary), getenv("LD_LIBRARY_PATH")); err != nil {
		return cmdline.Usage("--lam-mpi-library %s: %v", o.mpiLibrary, err)
	}
	return nil
}

// Set implements pflag.Value.
func (l *mpiLibrary) Set(dir string) (err error) {
	if dir != "" {
		dir, err = filepath.Abs(dir)
	}
	*l = mpiLibrary(dir)
	return err
}

// String implements pflag.Value.
func (l *mpiLibrary) String() string { return string(*l) }

// Type implements pflag.Value.
func (l *mpiLibrary) Type() string { return "DIR" }
