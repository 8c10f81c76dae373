package commands

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// networkFlags are the values of mpirun's --network and --promotion; "" leaves the choice to mpirun.
type networkFlags struct{ kind, promotion string }

func (n *networkFlags) addTo(f *pflag.FlagSet) {
	f.Var(choice{&n.kind, "auto|host|tap"}, "lam-network", "on several nodes, the hosts' own network or a switch in user space, as for mpirun --network (default auto)")
	f.Var(choice{&n.promotion, "auto|all|off"}, "lam-promotion", "the connections that leave the switch, as for mpirun --promotion (default auto)")
}

func (n *networkFlags) mpirunFlags() (flags []string) {
	if n.kind != "" {
		flags = append(flags, "--network="+n.kind)
	}
	if n.promotion != "" {
		flags = append(flags, "--promotion="+n.promotion)
	}
	return flags
}

// choice is a flag that takes one of several words.
type choice struct {
	value *string
	words string // separated by "|"
}

// Set implements pflag.Value.
func (c choice) Set(v string) error {
	words := strings.Split(c.words, "|")
	if last := len(words) - 1; !slices.Contains(words, v) {
		return fmt.Errorf("want %s or %s", strings.Join(words[:last], ", "), words[last])
	}
	*c.value = v
	return nil
}

// String implements pflag.Value.
func (c choice) String() string { return *c.value }

// Type implements pflag.Value.
func (c choice) Type() string { return c.words }
