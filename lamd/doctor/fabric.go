package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/mpi/fabriccheck"
	"github.com/lampause/lampause/mpi/rankenv"
)

const (
	checkFabric = "RDMA from a pod"

	cureVerbs  = "for --fabric rdma, root: install libibverbs with the adapter's driver (rdma-core), and let users open /dev/infiniband/uverbs*"
	cureFabric = "--fabric rdma would fall back to TCP. LAM_FABRIC_DEVICE chooses the adapter"

	// Exit codes of companion.FabricCheck.
	noDevice     = fabriccheck.NoDevice
	wrongSetting = 3

	fabricMax = fabriccheck.StepLimit
	// lowMemlock is the kernel's default since 5.16, in bytes.
	lowMemlock = 8 << 20
)

// fabric connects two queue pairs from the caller's namespaces. Only --fabric rdma needs that.
func fabric(ctx context.Context) Result {
	links := slices.DeleteFunc(fabriccheck.RDMA(), func(link string) bool { return rankenv.FabricFor(link) != job.FabricRDMA })
	program, err := companion.Find(companion.FabricCheck)
	if _, lacks := companion.Find(companion.FabricLibrary); cmp.Or(err, lacks) != nil {
		if len(links) == 0 {
			return Result{Check: checkFabric, Status: OK, Detail: "no adapter"}
		}
		return Result{Check: checkFabric, Status: Warn, Detail: "not tried: " + links[0], Cure: "for --fabric rdma: " + cmp.Or(err, lacks).Error()}
	}
	locked := unix.Rlimit{Cur: unix.RLIM_INFINITY}
	_ = unix.Getrlimit(unix.RLIMIT_MEMLOCK, &locked) // the resource exists
	if others := fabriccheck.RDMA(); len(links) == 0 && len(others) > 0 {
		return Result{Check: checkFabric, Status: OK, Detail: "not tried: --fabric rdma cannot drive " + others[0]}
	}
	return tryFabric(ctx, program, len(links) > 0, locked.Cur)
}

// tryFabric runs the check. adapter says that sysfs shows one; memlock is the limit in bytes.
func tryFabric(ctx context.Context, program string, adapter bool, memlock uint64) Result {
	ctx, cancel := context.WithTimeout(ctx, fabricMax)
	defer cancel()
	out, err := exec.CommandContext(ctx, program).CombinedOutput()
	r := Result{Check: checkFabric, Status: Warn, Detail: cmp.Or(strings.Join(strings.Fields(string(out)), " "), fmt.Sprint(err))}
	if err == nil {
		r.Detail += largestJob(r.Detail, cores())
	}
	limit := fmt.Sprintf("ranks may lock %d kB (ulimit -l); root: set memlock to unlimited in limits.conf, and LimitMEMLOCK=infinity for slurmd", memlock>>10)
	var exit *exec.ExitError
	switch absent := errors.As(err, &exit) && exit.ExitCode() == noDevice; {
	case exit != nil && exit.ExitCode() == wrongSetting:
		r.Cure = "for --fabric rdma, correct or unset this variable"
	case absent && adapter:
		r.Cure = cureVerbs
	case absent, err == nil && memlock >= lowMemlock:
		r.Status = OK
	case err == nil:
		r.Cure = limit
	case memlock == unix.RLIM_INFINITY:
		r.Cure = cureFabric
	default:
		r.Cure = cureFabric + ". Also, " + limit
	}
	return r
}

// queuePairs finds the limit of the adapter in the description of a port.
var queuePairs = regexp.MustCompile(`(\d+) queue pairs\)`)

// largestJob says how many nodes an adapter allows. Each rank may need a queue pair for each rank of the other nodes.
func largestJob(port string, ranks int) string {
	m := queuePairs.FindStringSubmatch(port)
	if m == nil {
		return ""
	}
	pairs, _ := strconv.Atoi(m[1]) // the digits of a C int
	if pairs < ranks*ranks {
		return fmt.Sprintf("; too few for two nodes of %d ranks that all talk to each other", ranks)
	}
	return fmt.Sprintf("; enough for %d nodes of %d ranks that all talk to each other", pairs/(ranks*ranks)+1, ranks)
}

// cores counts those of the whole machine, as lam doctor often runs in a step with one.
func cores() int {
	online, _ := cpus.Parse(readText(cpus.System + "/cpu/online")) // none after an error
	all, err := cpus.Read(cpus.System, online)
	if err != nil || len(all) == 0 {
		return runtime.NumCPU()
	}
	return len(all.Parts(job.Core))
}

// HasFabric reports whether the results of Run show a working RDMA port, or a working provider of the site.
func HasFabric(all []Result) bool { return slices.ContainsFunc(all, carriesData) }

func carriesData(r Result) bool {
	return (r.Check == checkFabric || r.Check == checkSiteFabric) && strings.Contains(r.Detail, "carry data")
}

// FastFabric returns the value of --fabric that the results of Run show to work on an adapter, or "".
func FastFabric(all []Result) string {
	works := func(check string) bool {
		return slices.ContainsFunc(all, func(r Result) bool {
			return r.Check == check && carriesData(r) && !strings.HasSuffix(r.Detail, withoutAdapter)
		})
	}
	switch {
	case works(checkSiteFabric):
		return string(job.FabricOFI)
	case works(checkFabric):
		return string(job.FabricRDMA)
	}
	return ""
}
