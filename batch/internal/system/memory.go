package system

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// poller is a System that may enforce its limit of memory by polling.
type poller interface {
	// PolledLimit returns that limit on this node. say gets a warning.
	PolledLimit(ctx context.Context, say func(string)) job.PolledLimit
}

// PolledLimit returns the job's limit of memory on this node, if s enforces it by polling.
func PolledLimit(ctx context.Context, s System, say func(string)) job.PolledLimit {
	if p, ok := s.(poller); ok {
		return p.PolledLimit(ctx, say)
	}
	return job.PolledLimit{}
}

// Lines of `scontrol show config`. Source: slurm.conf(5).
var (
	killsOverMemory = regexp.MustCompile(`(?mi)^JobAcctGatherParams *=.*\bOverMemoryKill`)
	sharesPages     = regexp.MustCompile(`(?mi)^JobAcctGather(Params *=.*\b(UsePss|NoShared)|Type *=.*cgroup)`)
	virtualPercent  = regexp.MustCompile(`(?m)^VSizeFactor *= *([0-9]+)`)

	cpusOfNodes = regexp.MustCompile(`(?:^|,)([0-9]+)`) // in 4(x2),8
)

// PolledLimit assumes that a site polls if it does not answer.
func (s *Slurm) PolledLimit(ctx context.Context, say func(string)) job.PolledLimit {
	config, err := s.Config(ctx)
	if err == nil && !killsOverMemory.MatchString(config) {
		return job.PolledLimit{}
	}
	// One byte stands for a limit that is not known, as with --mem=0: it leaves room for nothing.
	l := job.PolledLimit{Resident: max(1, s.NodeMemory()), Proportional: sharesPages.MatchString(config), Root: stepLeader()}
	if m := virtualPercent.FindStringSubmatch(config); m != nil && l.Resident > 1 {
		percent, _ := strconv.ParseInt(m[1], 10, 32)
		l.Virtual = l.Resident / 100 * percent
		WarnOfAddressSpace(l, say)
	}
	return l
}

// NodeMemory returns the bytes that the job has on its smallest node; 0 if the variables do not tell.
func (s *Slurm) NodeMemory() int64 {
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 32)
		return n
	}
	var cpus int64
	for _, m := range cpusOfNodes.FindAllStringSubmatch(s.getenv("SLURM_CPUS_ON_NODE")+","+s.getenv("SLURM_JOB_CPUS_PER_NODE"), -1) {
		cpus = min(cmp.Or(cpus, number(m[1])), number(m[1]))
	}
	return cmp.Or(number(s.getenv("SLURM_MEM_PER_NODE")), cpus*number(s.getenv("SLURM_MEM_PER_CPU"))) << 20
}

// stepLeader returns our oldest ancestor below slurmstepd; this process if there is none.
func stepLeader() int {
	all := host.Lineage(os.Getpid())
	at := slices.IndexFunc(all, func(pid int) bool {
		st, err := procfs.ReadStat(pid)
		return err == nil && strings.HasPrefix(st.Comm, "slurmstepd")
	})
	return all[max(0, at-1)]
}

// WarnOfAddressSpace tells the user if lam's own processes take much of a limit of virtual memory. The Go runtime
// reserves that space, and never uses it.
func WarnOfAddressSpace(l job.PolledLimit, say func(string)) {
	const processes = 2 // this one, and the init of the program's namespaces
	if own, err := procfs.TreeUsage(os.Getpid()); err == nil && l.Virtual > 0 && processes*own.Virtual > l.Virtual/10 {
		say(fmt.Sprintf("the job is limited to %s of virtual memory, and lam reserves at least %s of it: ask for that much more than the program needs",
			job.SizeText(l.Virtual), job.SizeText(processes*own.Virtual)))
	}
}
