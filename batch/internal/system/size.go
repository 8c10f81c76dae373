package system

import (
	"cmp"
	"context"
	"runtime"
	"strconv"
	"strings"
)

// Size is what the variables of a job say of its nodes, under a batch system on which lam uses only one.
type Size struct{ Nodes, Slots int }

// SizeOf returns the size of the job around this process; one node if nothing says otherwise.
func SizeOf(ctx context.Context, getenv func(string) string) Size {
	number := func(text string) int {
		n, _ := strconv.Atoi(strings.TrimSpace(text)) // 0 if it is unset
		return n
	}
	slots, _ := ReadWords(cmp.Or(getenv("PBS_NODEFILE"), getenv("OAR_NODEFILE"), getenv("OAR_NODE_FILE"), getenv("COBALT_NODEFILE"))) // there may be none
	s := Size{Nodes: len(HostsOf(slots)), Slots: max(len(slots), number(getenv("NSLOTS")), number(getenv("LSB_DJOB_NUMPROC")))}
	for _, name := range []string{"PBS_NUM_NODES", "COBALT_JOBSIZE", "FLUX_JOB_NNODES"} {
		s.Nodes = max(s.Nodes, number(getenv(name)))
	}
	if getenv("PE_HOSTFILE") != "" {
		s.Nodes = max(s.Nodes, number(getenv("NHOSTS")))
	}
	s.Nodes = max(s.Nodes, len(strings.Fields(getenv("LSB_MCPU_HOSTS")))/2)
	if s.Nodes == 0 && getenv("FLUX_URI") != "" { // a batch script has an instance of its own, and no variable with its size
		size, _ := RunIn(ctx, "", nil, Locate("flux", getenv), "getattr", "size") // then it cannot start tasks either
		s.Nodes = number(size)
	}
	if s.Nodes = max(s.Nodes, 1); s.Slots <= s.Nodes { // whole nodes
		s.Slots = s.Nodes * runtime.NumCPU()
	}
	return s
}
