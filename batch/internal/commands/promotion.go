package commands

import (
	"errors"

	"github.com/spf13/pflag"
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
