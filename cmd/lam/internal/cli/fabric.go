package cli

import (
	"context"
	"errors"
	"os"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/internal/rankenv"
	"github.com/lampause/lampause/job"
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
		return WithExit(job.ExitConfig, err)
	}
	return nil
}

// Set implements pflag.Value.
func (w *fabric) Set(v string) error {
	if v != job.FabricRDMA && v != job.FabricSocket && v != "off" {
		return errors.New("want rdma, socket or off")
	}
	*w = fabric(v)
	return nil
}

// String implements pflag.Value.
func (w *fabric) String() string { return string(*w) }

// Type implements pflag.Value.
func (w *fabric) Type() string { return "rdma|socket|off" }
