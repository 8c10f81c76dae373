package slurm

import (
	"cmp"
	"context"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Lines of `scontrol show config`. Source: slurm.conf(5).
var (
	killsOverMemory = regexp.MustCompile(`(?mi)^JobAcctGatherParams *=.*\bOverMemoryKill`)
	sharesPages     = regexp.MustCompile(`(?mi)^JobAcctGather(Params *=.*\b(UsePss|NoShared)|Type *=.*cgroup)`)
	virtualPercent  = regexp.MustCompile(`(?m)^VSizeFactor *= *([0-9]+)`)

	cpusOfNodes = regexp.MustCompile(`(?:^|,)([0-9]+)`) // in 4(x2),8
)

// PolledLimit assumes that a site polls if it does not answer.
func (s *Job) PolledLimit(ctx context.Context, say func(string)) job.PolledLimit {
	config, err := s.Config(ctx)
	if err == nil && !killsOverMemory.MatchString(config) {
		return job.PolledLimit{}
	}
	// One byte stands for a limit that is not known, as with --mem=0: it leaves room for nothing.
	l := job.PolledLimit{Resident: max(1, s.NodeMemory()), Proportional: sharesPages.MatchString(config), Root: stepLeader()}
	if m := virtualPercent.FindStringSubmatch(config); m != nil && l.Resident > 1 {
		percent, _ := strconv.ParseInt(m[1], 10, 32)
		l.Virtual = l.Resident / 100 * percent
		system.WarnOfAddressSpace(l, say)
	}
	return l
}

// NodeMemory returns the bytes that the job has on its smallest node; 0 if the variables do not tell.
func (s *Job) NodeMemory() int64 {
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 32)
		return n
	}
	var cpus int64
	for _, m := range cpusOfNodes.FindAllStringSubmatch(s.Getenv("SLURM_CPUS_ON_NODE")+","+s.Getenv("SLURM_JOB_CPUS_PER_NODE"), -1) {
		cpus = min(cmp.Or(cpus, number(m[1])), number(m[1]))
	}
	return cmp.Or(number(s.Getenv("SLURM_MEM_PER_NODE")), cpus*number(s.Getenv("SLURM_MEM_PER_CPU"))) << 20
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
