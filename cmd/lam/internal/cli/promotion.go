package cli

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/internal/cmdline/fileflags"
)

// promotion is a value of mpirun's --promotion; "" leaves the choice to mpirun.
type promotion string

func (p *promotion) addTo(f *pflag.FlagSet) {
	f.Var(p, "lam-promotion", "on several nodes, the connections that move to the hosts' own TCP, as for mpirun --promotion (default auto)")
}

// Set implements pflag.Value.
func (p *promotion) Set(v string) error {
	if v != "auto" && v != "all" && v != "off" {
		return errors.New("want auto, all or off")
	}
	*p = promotion(v)
	return nil
}

// String implements pflag.Value.
func (p *promotion) String() string { return string(*p) }

// Type implements pflag.Value.
func (p *promotion) Type() string { return "auto|all|off" }

// mpirunFlags returns the options of mpirun for a program on several nodes.
func (o *batchOptions) mpirunFlags() []string {
	flags := fileflags.ScopeArgs(o.scope)
	if o.files != "" {
		flags = append(flags, "--files="+string(o.files))
	}
	if o.promotion != "" {
		flags = append(flags, "--promotion="+string(o.promotion))
	}
	if o.fabric != "" {
		flags = append(flags, "--fabric="+string(o.fabric))
	}
	if o.mpiLibrary != "" {
		flags = append(flags, "--mpi-library="+string(o.mpiLibrary))
	}
	return flags
}
