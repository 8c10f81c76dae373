package doctor

import (
	"errors"
	"runtime"
	"strings"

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
	tracking, noTracking := probe(kernel.ForIncremental)
	if tracking != "" { // one way is enough
		noTracking = nil
	}
	return []Result{
		base,
		result(checkJournal, noJournal, journal, Warn,
			"a kernel with CONFIG_SECCOMP_FILTER, and no container that forbids seccomp; without it only the lengths of open files roll back"),
		result(checkTracking, noTracking, tracking, Warn,
			"a kernel with CONFIG_MEM_SOFT_DIRTY, or Linux 6.7 or later with CONFIG_USERFAULTFD; without either every checkpoint writes all memory"),
	}
}

// probe names the features with a purpose that the kernel has, and those that it lacks.
func probe(purpose kernel.Purpose) (present string, missing error) {
	var has, lacks []string
	for _, f := range kernel.Features() {
		switch {
		case f.Purpose != purpose:
		case f.Name.Available():
			has = append(has, f.What)
		default:
			lacks = append(lacks, f.What)
		}
	}
	if len(lacks) > 0 {
		missing = errors.New("no " + strings.Join(lacks, ", no "))
	}
	return strings.Join(has, ", "), missing
}
