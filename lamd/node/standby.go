package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// A pod on standby (podapi.PodSpec.Standby) is kept apart from the others: it is in no roll call of pods, gets
// no lease and no op, and its end is no fence. It is good for one incarnation, whose start takes it over. It
// does not outlive the daemon.

// standing returns the pod on standby of that name.
func (m *pods) standing(id job.PodID) (*localPod, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p, ok := m.standbys[id]
	return p, ok
}

// listStandbys returns the pods on standby, in no order.
func (m *pods) listStandbys() []*localPod {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.standbys))
}

// standBy returns the standby of spec, and starts it if there is none that lives.
//
// Expected errors: apierror.Stale.
func (m *pods) standBy(ctx context.Context, spec podapi.PodSpec) (*localPod, error) {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	id := idOf(spec)
	unlock, err := m.busy.Lock(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("standby of pod %v: %w", id, err)
	}
	defer unlock()
	p, ok := m.standing(id)
	if _, here := m.get(id); here || ok && p.spec.Incarnation > spec.Incarnation {
		return nil, tooLate("pod %v is on this node already", id)
	}
	if err := m.admit(spec); err != nil {
		return nil, err
	}
	if ok && p.suits(spec) && p.greet(ctx) == nil {
		return p, nil
	}
	if err := m.dismiss(ctx, id); err != nil {
		return nil, err
	}
	dir := m.podDir(id)
	if err := writePodDir(dir, spec); err != nil {
		return nil, fmt.Errorf("pod %v: %w", id, err)
	}
	p = m.open(id, dir, spec)
	m.mu.Lock()
	m.standbys[id] = p
	m.mu.Unlock()
	if err := m.bringUp(ctx, p); err != nil {
		return nil, errors.Join(fmt.Errorf("standby of pod %v: %w", id, err), m.dismiss(ctx, id))
	}
	return p, nil
}

// suits reports whether the standby p can become the pod of spec. Only what call passes on may differ.
func (p *localPod) suits(spec podapi.PodSpec) bool {
	own := p.spec
	own.Term, own.Attempt, own.Book, own.Layout, own.Standby = spec.Term, spec.Attempt, spec.Book, spec.Layout, spec.Standby
	return reflect.DeepEqual(own, spec)
}

// dismiss ends the standby of a pod, if there is one. Precondition: the pod is busy.
func (m *pods) dismiss(ctx context.Context, id job.PodID) error {
	if p, ok := m.standing(id); ok {
		return m.end(ctx, p)
	}
	return nil
}

// dismissIf ends p unless it was called or replaced meanwhile.
func (m *pods) dismissIf(ctx context.Context, p *localPod) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.KillMax)
	defer cancel()
	unlock, err := m.busy.Lock(ctx, p.id)
	if err != nil {
		return fmt.Errorf("end the standby of pod %v: %w", p.id, err)
	}
	defer unlock()
	if now, _ := m.standing(p.id); now != p {
		return nil
	}
	return m.end(ctx, p)
}

// call makes the standby of a pod the pod of spec, and reports whether it did. A standby that is of no use
// is ended. Precondition: the pod is busy.
func (m *pods) call(ctx context.Context, spec podapi.PodSpec) (bool, error) {
	s, ok := m.standing(idOf(spec))
	if !ok {
		return false, nil
	}
	if !s.suits(spec) {
		return false, m.end(ctx, s)
	}
	path := filepath.Join(s.dir, specFile)
	if int(spec.Spec.UID) != os.Geteuid() {
		path = ownSpec(s.dir)
	}
	p := m.open(s.id, s.dir, spec)
	err := saveSpec(path, spec)
	if err == nil {
		err = m.connect(ctx, p, podapi.Link{Header: &spec.Header, Book: spec.Book})
	}
	if err != nil {
		m.log.Warn().Err(err).Uint64("job", uint64(spec.Job)).Msg("standby not taken over")
		p.cancel()
		return false, m.end(ctx, s)
	}
	m.unsettled.set(p.id, m.boot, false) // as in start
	m.add(p)
	m.forget(s)
	return true, nil
}

// Checked reports whether a standby has read the memory of an image, and found it intact. It waits for one
// that is reading.
func (n *Node) Checked(ctx context.Context, id job.PodID, digest string) bool {
	p, ok := n.pods.standing(id)
	if !ok {
		p, ok = n.pods.get(id) // it may just have been called
	}
	var st podapi.Standby
	return ok && p.call(ctx, http.MethodGet, podapi.PathStandby, nil, &st) == nil && st.Digest == digest
}

// dismissUnwanted ends a standby that the leader has no use for.
func (a *agent) dismissUnwanted(ctx context.Context, p *localPod) {
	defer p.ending.Store(false)
	if err := a.pods.dismissIf(ctx, p); err != nil {
		a.log.Warn().Err(err).Uint64("job", uint64(p.id.Job)).Msg("standby not ended")
	}
}
