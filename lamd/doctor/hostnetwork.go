package doctor

import (
	"fmt"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// jobNetwork tries what a pod needs in order to keep its addresses on any host.
func jobNetwork() Result {
	const check = "network of jobs"
	if err := kernel.CanListen(); err != nil && !kernel.InterceptsByPtrace() {
		return Result{Check: check, Status: Missing, Detail: fmt.Sprintf("no calls can be intercepted: %v", err), Cure: "have seccomp filters allowed"}
	}
	if err := netnames.CheckLookups(); err != nil {
		return Result{Check: check, Status: Missing, Detail: fmt.Sprintf("sockets cannot be looked up: %v", err), Cure: "root: modprobe tcp_diag"}
	}
	return Result{Check: check, Status: OK, Detail: "the hosts' own"}
}
