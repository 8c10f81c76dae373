package cli

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/job"
)

// fabric is a value of mpirun's --fabric; "" leaves the choice to mpirun.
type fabric string

func (w *fabric) addTo(f *pflag.FlagSet) {
	f.Var(w, "lam-fabric", "on several nodes, what carries MPI's messages, as for mpirun --fabric; on one they stay in shared memory (default off)")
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
