package scale

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Result is what a simulation has found. All but Cores follows from model and seed alone.
type Result struct {
	Nodes      int        `json:"nodes"` // with ranks; there is a spare as well
	Ranks      int        `json:"ranks,omitempty"`
	Ends       int        `json:"ends,omitempty"` // of connections to other nodes, on each node
	Depth      int        `json:"depth"`          // of the tree of a barrier, 0 when all are asked directly
	MS         Figures    `json:"ms"`
	Launch     Traffic    `json:"launch,omitzero"`
	Exchange   Traffic    `json:"exchange,omitzero"`
	Checkpoint Traffic    `json:"checkpoint"`
	Recovery   Traffic    `json:"recovery"`
	Late       []string   `json:"late,omitempty"` // kinds of requests that took longer than the conductor allows
	Lost       job.NodeID `json:"lost"`
	Spare      job.NodeID `json:"spare"` // where its rank runs in the end
	Cores      CoreTimes  `json:"cores"`
}

// CoreTimes is processor time that the real cores took on this machine, in milliseconds: measured,
// not simulated. A leader takes it as well, most of it in one goroutine.
type CoreTimes struct {
	CheckpointMS float64 `json:"checkpoint_ms"`
	RecoveryMS   float64 `json:"recovery_ms"`
	SecondMS     float64 `json:"second_ms"` // in every second, for leases and the table of evidence
}

// sim is a cluster with one job.
type sim struct {
	network
	hosts map[job.NodeID]*host
	order []*host // the leader first, the spare last

	state    *scheduler.State
	core     *conduct.Leader
	observer *membership.Observer
	timer    time.Duration // when the core gets its next Tick
	heard    map[job.NodeID]time.Duration

	pmi      exchange
	specSize int              // see specBytes
	book     []job.PodAddress // with which the pods were started
	sum      string           // see bookSum
	slowest  time.Duration    // of the requests for leases

	open      int             // requests and proposals on their way
	answer    *conduct.Answer // to the newest request for a checkpoint
	committed map[string]any  // what the log says of the newest one
	busy      time.Duration   // real processor time of the cores for the job
	idle      time.Duration   // ... and for what goes on all the time
	result    Result
}

// ErrStuck says that the simulated job made no progress, as its requests take too long.
var ErrStuck = errors.New("the simulated job does not get on")

const (
	theJob      job.ID = 1
	checkpoints        = 3               // from the third on, an older epoch is dropped
	patience           = 5 * time.Minute // of virtual time, for each part of the story
)

// Simulate plays the story for a number of nodes, at least 2. The seed chooses which node is
// lost, and when. Commit and Sealed are those of the slowest checkpoint, all else is of the last.
//
// Expected errors: ErrStuck; the context's.
func Simulate(ctx context.Context, m Model, nodes int, seed uint64) (Result, error) {
	runtime.LockOSThread() // its processor time is read
	defer runtime.UnlockOSThread()
	ranks := max(m.Ranks, 1)
	m.Ranks = max(min(m.Ranks, job.MaxRanks/nodes), 1)
	s := newSim(m, nodes)
	s.result.Ranks, s.result.Ends = nodes*m.Ranks, ranks*min(m.Peers, (nodes-1)*ranks)
	s.propose(0, scheduler.Command{Submit: &scheduler.Submit{Key: "k", Spec: spec(s.result.Ranks)}})
	launch, err := s.quiet(ctx, "start", &s.result.Launch)
	var met time.Duration
	if err == nil {
		s.exchangeAddresses()
		met, err = s.quiet(ctx, Exchange, &s.result.Exchange)
	}
	var commit, sealed time.Duration
	for i := 0; i < checkpoints && err == nil; i++ {
		var c, q time.Duration
		c, q, err = s.checkpoint(ctx)
		commit, sealed = max(commit, c), max(sealed, q)
	}
	if err != nil {
		return s.result, err
	}
	detect, err := s.lose(ctx, rand.New(rand.NewPCG(seed, 0))) //nolint:gosec // has to be repeatable
	if err != nil {
		return s.result, err
	}
	j := s.state.Jobs[theJob]
	f := figuresOf(s.committed, j.Bills[0].MS)
	f[Commit], f[Sealed], f[Detect] = millis(commit), millis(sealed), millis(detect)
	f[Launch], f[Exchange], f[Lease] = millis(launch), millis(met), millis(s.slowest)
	f[Pair], _ = s.committed[Pair+"_ms"].(float64)
	s.result.MS, s.result.Spare = f, j.Pods[j.Bills[0].Pods[0]].Node
	s.result.Cores.SecondMS = millis(s.idle) / (s.now - time.Second).Seconds()
	return s.result, nil
}

func newSim(m Model, nodes int) *sim {
	s := &sim{hosts: map[job.NodeID]*host{}, heard: map[job.NodeID]time.Duration{}, result: Result{Nodes: nodes}}
	s.state = &scheduler.State{Nodes: map[job.NodeID]scheduler.Node{}}
	// Every image in the job's record repeats its machine, which is as long as a real one here.
	machine := &job.Machine{Arch: "x86_64", PageSize: 4096}
	if m.Shared {
		machine.Kernel, machine.Cores = "shared", m.Cores
	}
	for i := range 90 {
		machine.CPU = append(machine.CPU, fmt.Sprintf("flag%03d", i))
	}
	var names []job.NodeID
	cpu := make(servers, m.Cores)
	for i := range nodes + 1 {
		if !m.Shared {
			cpu = make(servers, m.Cores)
		}
		h := &host{id: job.NodeID(fmt.Sprintf("n%d", i+1)), cpu: cpu, in: servers{0}, out: servers{0}}
		n := scheduler.Node{ID: h.id, Addr: fmt.Sprintf("10.0.%d.%d", i/250, i%250+1), Boot: 1, Role: scheduler.Compute, Slots: m.Ranks, State: scheduler.Alive, Machine: machine}
		if i == nodes {
			n.Role = scheduler.Spare
		}
		s.hosts[h.id], s.state.Nodes[h.id], s.order, names = h, n, append(s.order, h), append(names, h.id)
	}
	s.model, s.leader = m, s.order[0]
	s.now = time.Second // the cores take the time 0 for never
	s.core = conduct.NewLeader(conduct.Config{}, 1, s.now)
	s.step(conduct.Committed{State: s.state}) // or it would take the job for a former leader's, and ask all pods for their barriers
	s.observer = membership.NewObserver(s.leader.id, names)
	s.every(s.now, nodeapi.LeaseRenew, func() { timed(&s.idle, s.leases) })
	if !m.Shared { // else the cost is in the measured work
		for i, h := range s.order[:nodes] {
			s.every(s.now+nodeapi.LeaseRenew*time.Duration(i)/time.Duration(nodes), nodeapi.LeaseRenew, func() { s.carryLease(h) })
		}
	}
	s.every(s.now, membership.ObserveEvery, s.observe)
	return s
}

// spec is a job as mpirun makes it by default, except that it takes checkpoints only on request.
func spec(ranks int) job.Spec {
	return job.Spec{
		Name: "sleep", Argv: []string{"/bin/sleep"}, Dir: "/work", Ranks: ranks, MapBy: job.MapByBlock, Replicas: 2, Output: job.OutputLive,
		OnFailure: job.OnFailurePause, NoSpare: job.NoSpareWait, Files: string(job.FilesUndo), FilesDirs: []string{"/work"}, FilesKey: "SIMULATED",
	}
}

// until lets time pass until done says so.
func (s *sim) until(ctx context.Context, what string, done func() bool) error {
	for end := s.now + patience; !done(); s.advance() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if j := s.state.Jobs[theJob]; s.now > end || j != nil && j.State.Final() || j == nil && s.open == 0 {
			return fmt.Errorf("%d nodes: %s: %w; too late: %v", s.result.Nodes, what, ErrStuck, s.result.Late)
		}
	}
	return nil
}

// quiet waits until no request is under way, and returns how long that took. It moves the traffic so far to sent.
func (s *sim) quiet(ctx context.Context, what string, sent *Traffic) (time.Duration, error) {
	begun := s.now
	err := s.until(ctx, what, func() bool { return s.open == 0 && s.state.Jobs[theJob] != nil })
	*sent, s.traffic = s.traffic, Traffic{}
	return s.now - begun, err
}

// checkpoint takes a checkpoint, and returns how long it took until it was committed, and until all was quiet.
func (s *sim) checkpoint(ctx context.Context) (commit, sealed time.Duration, err error) {
	begun := s.now
	s.answer, s.traffic, s.busy = nil, Traffic{}, 0
	s.step(conduct.Verb{Ticket: 1, Job: theJob, Kind: conduct.VerbCheckpoint})
	if err := s.until(ctx, "checkpoint", func() bool { return s.answer != nil }); err != nil {
		return 0, 0, err
	}
	if f := s.answer.Failure; f != nil {
		return 0, 0, fmt.Errorf("%d nodes: %w: %s", s.result.Nodes, ErrStuck, f.Text)
	}
	commit = s.now - begun
	err = s.until(ctx, "commit", func() bool { return s.open == 0 })
	s.result.Checkpoint, s.result.Cores.CheckpointMS = s.traffic, millis(s.busy)
	return commit, s.now - begun, err
}

// lose powers off a non-leader node with ranks, and waits until the job runs
// again. It returns how long it took until the loss was in the log.
func (s *sim) lose(ctx context.Context, rnd *rand.Rand) (detect time.Duration, err error) {
	at := s.now.Truncate(time.Second) + duration(2+rnd.Float64(), time.Second) // as long after a lease with any number of nodes
	victim := s.order[1+rnd.IntN(s.result.Nodes-1)]
	s.at(at, func() { victim.lost = true })
	s.traffic, s.busy, s.result.Lost = Traffic{}, 0, victim.id
	if err := s.until(ctx, "detection", func() bool { return s.state.Jobs[theJob].Recovery != nil }); err != nil {
		return 0, err
	}
	detect = s.now - at
	err = s.until(ctx, "recovery", func() bool { return s.state.Jobs[theJob].State == job.Running })
	if err == nil {
		_, err = s.quiet(ctx, "recovery", &s.result.Recovery)
	}
	s.result.Cores.RecoveryMS = millis(s.busy)
	return detect, err
}

// step tells the conductor what has happened, and carries out what follows.
func (s *sim) step(ev conduct.Event) {
	var acts []conduct.Action
	timed(&s.busy, func() { acts = s.tell(ev) })
	s.carryOut(acts)
}

// tell gives the conductor an event, and sets its timer.
func (s *sim) tell(ev conduct.Event) []conduct.Action {
	acts := s.core.Step(s.now, ev)
	if at, ok := s.core.Next(); ok && (s.timer <= s.now || at < s.timer) {
		s.timer = at
		s.at(max(at, s.now), func() {
			if s.timer == at {
				s.step(conduct.Tick{})
			}
		})
	}
	return acts
}

// apply takes a command that the log has into the replicated state.
func (s *sim) apply(ref conduct.Ref, c scheduler.Command) {
	var acts []scheduler.Action
	timed(&s.busy, func() { s.state, acts = scheduler.Step(s.state, s.state.Index+1, c) })
	done := conduct.Done{Ref: ref}
	for _, a := range acts {
		switch {
		case a.Kind == scheduler.ActRefuse:
			done.Failure = a.Refusal
		case a.Kind == scheduler.ActEvent && a.Event.Name == "checkpoint.committed":
			s.committed = a.Event.Data
		case a.Kind == scheduler.ActEvent && a.Event.Name == "checkpoint.late":
			s.late(workReplica)
		}
	}
	s.step(conduct.Committed{State: s.state})
	s.step(done)
}

// leases has every node with a pod ask for its lease, which is a roll call, too.
func (s *sim) leases() {
	j := s.state.Jobs[theJob]
	if j == nil {
		return
	}
	for _, p := range j.Pods {
		if s.hosts[p.Node].lost {
			continue
		}
		ref := scheduler.NodeRef{Node: p.Node, Boot: p.Boot}
		s.heard[p.Node] = s.now
		s.core.Renew(s.now, ref)
		if acts := s.tell(conduct.RollCall{Node: ref, Pods: []conduct.PodAt{{Job: theJob, Pod: p.Index, Built: p.Built}}}); len(acts) > 0 {
			s.at(s.now, func() { s.carryOut(acts) })
		}
	}
}

// A request for one lease and its answer have about leaseBytes each. The leader answers after the next
// confirmation by the voters, for which it asks every confirmEvery.
const (
	leaseBytes   = 100
	confirmEvery = 20 * time.Millisecond
)

// carryLease takes a request for leases to the leader and the answer back, among all other work. It does not wait for
// the conductor.
func (s *sim) carryLease(h *host) {
	if h.lost {
		return
	}
	sent := s.now
	s.deliver(h, s.leader, leaseBytes, leaseBytes, func() {
		confirmed := s.now.Truncate(confirmEvery) + confirmEvery + duration(2*(s.model.LatencyUS+2*s.model.MessageUS), time.Microsecond)
		s.at(confirmed, func() {
			s.deliver(s.leader, h, leaseBytes, leaseBytes, func() {
				if s.slowest = max(s.slowest, s.now-sent); s.slowest > nodeapi.LeaseTimeout {
					s.late(Lease)
				}
			})
		})
	})
}

// silenceMax is how long lamd/leader/lead lets a node ask for no lease before it has it examined.
const silenceMax = 4 * nodeapi.LeaseRenew

// observe lets the table of evidence have its tick, and passes on what it finds, as lamd/leader/member does.
func (s *sim) observe() {
	if lost := s.hosts[s.result.Lost]; lost != nil && s.now%nodeapi.LeaseRenew == 0 && s.now-s.heard[lost.id] > silenceMax {
		s.observer.Report(s.now, membership.Evidence{Node: lost.id, Source: membership.SourcePod})
	}
	var events []membership.Event
	timed(&s.idle, func() { events = s.observer.Tick(s.now) })
	for _, e := range events {
		ref := scheduler.NodeRef{Node: e.Node, Boot: e.Boot}
		if e.Kind == membership.Dead {
			s.step(conduct.Evidence{Node: ref, Source: string(e.Source), AgeMS: millis(e.Doubt)})
		} else {
			s.step(conduct.Suspect{Node: ref, Source: string(e.Source), AgeMS: millis(e.Doubt)})
		}
	}
}

// timed adds the processor time of f to sum. That of this thread is little affected by other work
// on the machine, and leaves out what the garbage collector does on other threads.
func timed(sum *time.Duration, f func()) {
	begun := cpuTime(unix.CLOCK_THREAD_CPUTIME_ID)
	f()
	*sum += cpuTime(unix.CLOCK_THREAD_CPUTIME_ID) - begun
}

func cpuTime(clock int32) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(clock, &t) // every Linux has the clocks of threads and processes
	return time.Duration(t.Nano())
}
