package node

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// admit refuses a start that comes late: its pod has ended since, or a newer build of
// it is here. Otherwise a pod whose end served as a fence could come back.
//
// Expected errors: apierror.Stale.
func (m *pods) admit(spec podapi.PodSpec) error {
	m.mu.Lock()
	id := idOf(spec)
	over, newer := m.over[id], m.all[id]
	m.mu.Unlock()
	switch {
	case spec.Incarnation <= over && (newer == nil || newer.spec.Incarnation != spec.Incarnation):
		return tooLate("pod %v on this node ended in incarnation %d: that of %d is not started again", id, over, spec.Incarnation)
	case newer != nil && newer.spec.Incarnation > spec.Incarnation:
		return tooLate("pod %v here is of incarnation %d: %d is not started any more", id, newer.spec.Incarnation, spec.Incarnation)
	}
	return nil
}

func tooLate(format string, args ...any) error {
	return apierror.New(apierror.Stale, format, args...).WithExit(job.ExitNoNodes)
}

// endUpTo marks the builds of a pod up to an incarnation as over. A pod is never
// built twice in an incarnation: a lost one is replaced in a new one.
func (m *pods) endUpTo(id job.PodID, upTo job.Incarnation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.over == nil {
		m.over = map[job.PodID]job.Incarnation{}
	}
	m.over[id] = max(m.over[id], upTo)
}
