package conduct

import (
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// busyCores holds the processors of nodes with ranks.
type busyCores struct {
	st      *scheduler.State
	nodes   map[job.NodeID]bool
	kernels map[string][]*job.Machine
}

// coresOf returns the processors that the pods of some jobs may use.
func coresOf(st *scheduler.State, jobs ...*scheduler.Job) busyCores {
	b := busyCores{st: st, nodes: map[job.NodeID]bool{}, kernels: map[string][]*job.Machine{}}
	for _, j := range jobs {
		for _, p := range j.Pods {
			if j.State.Final() || b.nodes[p.Node] {
				continue
			}
			b.nodes[p.Node] = true
			if m := st.Nodes[p.Node].Machine; m != nil && m.Kernel != "" {
				b.kernels[m.Kernel] = append(b.kernels[m.Kernel], m)
			}
		}
	}
	return b
}

// sharedBy reports whether work on a node takes some of these processors.
func (b busyCores) sharedBy(n job.NodeID) bool {
	m := b.st.Nodes[n].Machine
	return b.nodes[n] || m != nil && slices.ContainsFunc(b.kernels[m.Kernel], func(o *job.Machine) bool { return overlap(m.CPUs, o.CPUs) })
}

// overlap reports whether two lists of processors have one in common. An unknown list may have any.
func overlap(a, b string) bool {
	x, _ := cpus.Parse(a) // nil if malformed
	y, _ := cpus.Parse(b) // likewise
	return len(x) == 0 || len(y) == 0 || slices.ContainsFunc(x, func(cpu int) bool { return slices.Contains(y, cpu) })
}

// meter measures the work that one checkpoint does beside the ranks. It reads the nodes' CPU time when the stall
// ends, and again when the work after the commit has ended. A nil meter measures nothing.
type meter struct {
	c      *conductor
	scope  *scope
	epoch  job.Epoch
	begun  time.Duration // the checkpoint
	from   time.Duration // the end of its stall
	held   time.Duration // after that, for which ranks waited for their image
	nodes  map[job.NodeID]bool
	parts  cost.Parts
	work   int  // pieces of work after the commit that are under way
	asked  int  // readings that are under way
	closed bool // the second readings were asked for
	blind  bool // a reading has failed
}

// startMeter begins to measure r on the nodes of its pods, and on the first targets of its replicas that share
// their cores.
func (p *pacer) startMeter(r *checkpoint) *meter {
	c := p.c
	if !c.l.cfg.Measure {
		return nil
	}
	m := &meter{c: c, scope: c.scope, epoch: r.epoch, begun: r.begun, from: c.l.now, nodes: map[job.NodeID]bool{}}
	busy := coresOf(c.l.st, c.j)
	for i, pod := range c.j.Pods {
		m.nodes[pod.Node] = true
		for _, n := range first(c.targets(job.PodIndex(i), r.onSpare), c.j.Spec.Replicas-1) {
			if busy.sharedBy(n) {
				m.nodes[n] = true
			}
		}
	}
	m.read(-1)
	return m
}

// read adds the nodes' CPU time, with a sign, to the sum.
func (m *meter) read(sign time.Duration) {
	l := m.c.l
	for _, n := range slices.Sorted(maps.Keys(m.nodes)) {
		m.asked++
		l.request(m.scope, l.cfg.SealMax, l.cfg.SealMax, func(ref Ref, timeout time.Duration) Action {
			return ReadCPU{Ref: ref, Node: n, Job: m.c.id, Timeout: timeout}
		}, func(d Done) {
			m.parts.CPU += sign * d.CPU
			m.blind = m.blind || d.Failure != nil
			if m.asked--; m.asked == 0 && m.closed {
				m.report()
			}
		}).tries = l.now + l.cfg.Retry // a later reading would be of another time
	}
}

// committed takes the sizes and times of r, and returns the parts so far.
func (m *meter) committed(r *checkpoint) cost.Parts {
	for _, im := range r.images {
		holders := im.holders
		if m.c.l.cfg.CommonDir { // replicas are links
			holders = holders[:1]
		}
		for _, n := range holders {
			if m.nodes[n] {
				m.parts.Bytes += im.written.NewBytes
			}
		}
	}
	m.parts.Stall, m.parts.Wall, m.held = cost.FromMS(r.stallMS), m.c.l.now-m.from, cost.FromMS(r.stoodMS)
	return m.parts.Without(m.held)
}

// open reports whether work that begins now is measured.
func (m *meter) open() bool { return m != nil && !m.closed && !m.scope.over }

// covers reports whether work that begins now on a node is measured.
func (m *meter) covers(n job.NodeID) bool { return m.open() && m.nodes[n] }

// hold keeps the measurement going until the returned function is called.
func (m *meter) hold() (release func()) {
	if !m.open() {
		return func() {}
	}
	m.work++
	return func() {
		if m.work--; m.work == 0 {
			m.close()
		}
	}
}

// holdFor is hold for work on one node, which counts only if the node is measured.
func (m *meter) holdFor(n job.NodeID) (release func()) {
	if !m.covers(n) {
		return func() {}
	}
	return m.hold()
}

// close ends the measurement.
func (m *meter) close() {
	if m.open() {
		m.closed, m.parts.Wall = true, m.c.l.now-m.from
		m.read(1)
	}
}

func (m *meter) report() {
	if m.blind || m.parts.CPU < 0 { // the latter if a process has been replaced
		m.parts.CPU = m.parts.Wall
	}
	m.c.pace.measured(m.epoch, m.parts.Without(m.held))
}

// drop has a node remove old images, which belongs to the cost of the checkpoint that supersedes them.
func (p *pacer) drop(d Drop) {
	l, m := p.c.l, p.meter
	if !m.covers(d.Node) {
		l.emit(d)
		return
	}
	release := m.hold()
	l.request(m.scope, l.cfg.SealMax, l.cfg.SealMax, func(ref Ref, _ time.Duration) Action {
		d.Ref = ref
		return d
	}, func(Done) { release() }).tries = l.now + l.cfg.Retry // the sweep repeats it
}
