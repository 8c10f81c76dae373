package doctor

import (
	"runtime"

	"github.com/lampause/lampause/internal/kernel"
)

const (
	checkKernel   = "kernel"
	checkJournal  = "journal of files"
	checkTracking = "tracking of written memory"
)

// features judges the kernel by its table of features: one result for each purpose.
func features() []Result {
	release := "Linux " + kernel.Release() + " on " + runtime.GOARCH
	base := Result{Check: checkKernel, Status: OK, Detail: release}
	if err := kernel.CanCheckpoint(); err != nil {
		base.Status, base.Cure, base.Request = Missing, err.Error(), "install RHEL 8.10, or Linux 5.10 or later,"
	}
	journal, noJournal := kernel.SeccompNotify.Info().What, kernel.CanListen()
	if kernel.InterceptsByPtrace() {
		journal, noJournal = "by ptrace: file operations take longer, and debuggers cannot attach to a job", nil
	}
	tracking := kernel.PagemapScan.Info().What
	if !kernel.PagemapScan.Available() {
		tracking = "by sums: each checkpoint reads all memory"
	}
	return []Result{
		base,
		result(checkJournal, noJournal, journal, Warn,
			"a kernel with CONFIG_SECCOMP_FILTER, and no container that forbids seccomp; without it only the lengths of open files roll back"),
		{Check: checkTracking, Status: OK, Detail: tracking},
	}
}
