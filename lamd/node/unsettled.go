package node

import (
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// Unsettled are the pods that ended here although their ranks may have run after they were replaced,
// and that left no report of it. Only the log knows whether they were replaced. It outlives a life of
// the node, as the next life tells the log when it joins. The zero value is empty, and it is safe for
// concurrent use.
type Unsettled struct {
	mu   sync.Mutex
	pods []scheduler.UnsettledPod
}

// List returns the pods. u may be nil.
func (u *Unsettled) List() []scheduler.UnsettledPod {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.pods)
}

func (u *Unsettled) set(id job.PodID, boot job.Boot, is bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pods = slices.DeleteFunc(u.pods, func(p scheduler.UnsettledPod) bool { return p.PodID == id }); is {
		u.pods = append(u.pods, scheduler.UnsettledPod{PodID: id, Boot: boot})
	}
}

// judge decides once whether a pod that has ended is unsettled. The pod says if it is not. Only for a pod
// that vanished before it could be asked does the clock count, as that of a paused virtual machine stands
// still. Precondition: the pod is busy.
func (m *pods) judge(p *localPod, vanished bool) {
	if p.judged || !p.spec.Spec.Undoes() {
		return
	}
	p.judged = true
	if _, err := os.Lstat(filepath.Join(p.dir, podapi.Settled)); err == nil {
		return
	}
	now, err := nodeapi.BootTime()
	if vanished && err == nil && now < p.leased.Load()+int64(nodeapi.LeaseTTL+nodeapi.LeaseMargin) {
		return
	}
	m.log.Warn().Uint64("job", uint64(p.id.Job)).Int("pod", int(p.id.Pod)).Msg("pod ended without a look for an overrun")
	m.unsettled.set(p.id, m.boot, true)
}
