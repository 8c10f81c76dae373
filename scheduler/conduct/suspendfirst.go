package conduct

import (
	"slices"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/scheduler"
)

// afterSuspending calls then once the pods of an ended job have stopped their ranks, if it can be restarted.
// Ranks that saw their connections break would print errors that are no output of the job.
func (c *conductor) afterSuspending(rec *recovery, pods []scheduler.OldPod, then func()) {
	pods = slices.DeleteFunc(slices.Clone(pods), func(o scheduler.OldPod) bool { return o.Place != c.where(o.Pod) })
	left := len(pods)
	if !c.j.KeepImages || rec != nil || left < 2 {
		then()
		return
	}
	ph := phase{op: podapi.OpSuspend, scope: c.scope, attempt: c.l.attempt, limit: c.l.cfg.FreezeMax, again: true} // a commit may be under way
	for _, o := range pods {
		c.call(ph, o.Pod, func(Done) { // one that fails is killed all the same
			if left--; left == 0 {
				then()
			}
		})
	}
}
