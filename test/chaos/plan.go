// Package chaos holds the logic of the chaos run (./run chaos): the plan of a round, the verdict on its
// outcome, and the summary of many rounds. It has no side effects; test/e2e executes the plans.
// docs/benchmarks.md describes each fault.
//
// # The promise
//
// A job is protected when all nodes are alive and its newest epoch is on K of them. A blow,
// which is one to three faults at once, is within the promise when it hits a protected job
// and harms fewer than K nodes. Every fault ends after some seconds, so a lost quorum or a
// lack of spares is only a reason to wait. Such a job has to be protected again, and to end
// with 0 and the results of an undisturbed run. After any other blow it may end with 69 or
// 75 instead, but never with other results, and it has to end.
package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Kind is a kind of fault.
type Kind string

// Faults of a node.
const (
	Power      Kind = "power"
	Kill       Kind = "SIGKILL"
	Stop       Kind = "SIGSTOP"
	Cut        Kind = "cut off"
	Split      Kind = "partition" // the node and the next one on one side
	Mute       Kind = "only receives"
	Deaf       Kind = "only sends"
	OneWay     Kind = "one-way link" // to the next node
	DiskFull   Kind = "full disk"
	DiskHangs  Kind = "hanging disk"
	DiskDies   Kind = "dying disk"
	Damage     Kind = "damaged images"
	Sleep      Kind = "sleep"
	ClockJumps Kind = "clock jump"
)

// Drain is no fault, but a move of ranks for the faults of its blow to strike into.
const Drain Kind = "drain"

// Faults of no single node.
const (
	Outage     Kind = "outage"
	SleepAll   Kind = "sleep of all"
	KillClient Kind = "SIGKILL of mpirun"
	StopClient Kind = "SIGSTOP of mpirun"
)

// kinds are drawn with equal chances, so some are there more than once.
func kinds() []Kind {
	return []Kind{
		Power, Power, Power, Kill, Kill, Kill, Stop, Stop, Cut, Split, Mute, Deaf, OneWay,
		DiskFull, DiskHangs, DiskDies, Damage, Sleep, ClockJumps, Outage, SleepAll, KillClient, StopClient,
	}
}

// Process is what a signal is sent to.
type Process string

// The processes of a node.
const (
	Daemon     Process = "daemon"
	Supervisor Process = "supervisor"
	PodInit    Process = "pod-init"
	Rank       Process = "rank"    // what pod-init started: under a launcher of the job's own, the keeper
	Carrier    Process = "carrier" // a switch or a gate
)

// Role says how a node is found at the moment of a blow.
type Role string

// The roles of nodes.
const (
	Leader Role = "leader"
	Host   Role = "host of pod"
	Holder Role = "holder of pod" // of a copy of its newest image
	Any    Role = "node"
)

// Target is a node by its role. Index counts pods, or for Any nodes, from 0.
type Target struct {
	Role  Role
	Index int
}

// Fault is one thing that goes wrong.
type Fault struct {
	Kind      Kind
	Target    Target        // empty for the faults of no single node
	Process   Process       // of Kill and Stop
	At, Lasts time.Duration // At counts from the start of the blow
	Choice    int           // which process, file or byte; of a clock, by how many seconds
}

// Blow is what goes wrong at once.
type Blow struct {
	Early  bool          // it does not wait for the first checkpoint
	After  time.Duration // additional wait
	Faults []Fault
}

// Plan is all that is decided of a round.
type Plan struct {
	Seed             uint64
	Program          string
	Pods, PerPod     int // nodes with ranks, and the ranks of each
	Spares, Replicas int
	Output, Backing  string // as mpirun takes them
	Interval         time.Duration
	Privileged       bool // the cluster is root's, if root starts the run
	Firewall         bool // the nodes admit only the cluster's ports
	Blows            []Blow
}

// Programs names the corpus.
func Programs() []string {
	return []string{"pairs", "window", "writers", "lines", "pairs.openmpi", "writers.openmpi", "store.py", "habits"}
}

// Wide is added to a seed for a round with full nodes: two, with 32 ranks each that talk to all others and mostly
// sleep. The seeds below it have one or two ranks a node.
const Wide = 2_000_000_000

// New returns the plan of a seed. A change here gives old seeds other plans.
func New(seed uint64) Plan {
	r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // it has to repeat
	p := Plan{
		Seed: seed, Program: one(r, Programs()...), Pods: one(r, 1, 2, 2, 2), PerPod: 1, Replicas: one(r, 2, 2, 3),
		Firewall: r.IntN(4) == 0, Output: one(r, "live", "committed"),
		Backing: one(r, "auto", "auto", "copy", "fork", "disk"), Interval: between(r, 300, 1500), Privileged: r.IntN(3) == 0,
	}
	switch {
	case seed >= Wide:
		p.Program, p.Pods, p.PerPod, p.Interval = one(r, "crowd", "crowd.openmpi"), 2, 32, 4*p.Interval
	case p.Program == "habits":
		p.Pods = 3
	case p.Pods == 1 || p.Program == "window":
		p.PerPod = 2
	}
	p.Spares = max(1, 2*p.Replicas-1-p.Pods) + r.IntN(2)
	const blows = 3
	for i := range blows {
		p.Blows = append(p.Blows, p.blow(r, p.Replicas-1, i == blows-1))
	}
	switch r.IntN(16) {
	case 0:
		p.Blows[0].Early = true
	case 1: // beyond the promise
		p.Blows[blows-1] = p.blow(r, p.Nodes(), true)
	}
	r = rand.New(rand.NewPCG(seed, 2)) //nolint:gosec // as above
	for i := range p.Blows {
		if r.IntN(3) == 0 {
			p.Blows[i].drain(r, p.Pods)
		}
	}
	return p
}

// drain has a node with ranks drained shortly before the faults begin, and until they are over. In one case
// of four they begin so late that the ranks have usually moved.
func (b *Blow) drain(r *rand.Rand, pods int) {
	f := Fault{Kind: Drain, Target: Target{Host, r.IntN(pods)}}
	lead := between(r, 0, one(r, 300, 600, 1000, 4000))
	for i := range b.Faults {
		b.Faults[i].At += lead
		f.Lasts = max(f.Lasts, b.Faults[i].At+b.Faults[i].Lasts)
	}
	b.Faults = append(b.Faults, f)
}

// Nodes is the size of the cluster.
func (p Plan) Nodes() int { return p.Pods + p.Spares }

// Promised reports whether the job has to outlive the first n blows.
func (p Plan) Promised(n int) bool {
	return !slices.ContainsFunc(p.Blows[:n], func(b Blow) bool { return b.Harms() >= p.Replicas })
}

// blow draws faults that harm at most so many nodes.
func (p Plan) blow(r *rand.Rand, nodes int, last bool) Blow {
	b := Blow{After: between(r, 0, 1500)}
	for want := one(r, 1, 2, 2, 3); len(b.Faults) < want; {
		f := p.fault(r)
		if len(b.Faults) > 0 {
			f.At = one(r, 0, between(r, 0, 1500)) // at once, or into the recovery
			if t := b.Faults[0].Target; t != (Target{}) && f.Target != (Target{}) && r.IntN(3) == 0 {
				f.Target = t
			}
		}
		// There is no way to tell when damage is gone: later epochs share the files.
		if f.Kind == Damage && !last || slices.ContainsFunc(b.Faults, f.excludes) {
			continue
		}
		if more := (Blow{Faults: append(slices.Clone(b.Faults), f)}); more.Harms() <= nodes {
			b.Faults = more.Faults
		}
	}
	return b
}

func (p Plan) fault(r *rand.Rand) Fault {
	f := Fault{Kind: one(r, kinds()...), Lasts: one(r, between(r, 100, 1500), between(r, 1500, 7000)), Choice: r.IntN(1 << 20)}
	switch f.Kind {
	case Outage, SleepAll, KillClient, StopClient:
		return f
	case Kill, Stop:
		f.Process = one(r, Daemon, Daemon, Supervisor, PodInit, Rank, Carrier)
	case ClockJumps:
		f.Choice = one(r, -1, 1) * one(r, 2, 3600, 400*86400)
	}
	f.Target = Target{Role: Host, Index: r.IntN(p.Pods)}
	if f.Process == "" || f.Process == Daemon {
		f.Target = one(r, f.Target, f.Target, Target{Holder, f.Target.Index}, Target{Leader, 0}, Target{Any, r.IntN(p.Nodes())})
	}
	return f
}

// family groups faults where ending one would end the other, too.
func (f Fault) family() Kind {
	switch f.Kind {
	case Power, DiskFull, DiskHangs, DiskDies, Damage, Sleep, SleepAll:
		return Power
	case Cut, Split, Mute, Deaf, OneWay:
		return Cut
	case KillClient:
		return StopClient
	}
	return f.Kind
}

// excludes reports whether two faults may not be in one blow. Two stops may not, because nothing holds back
// ranks whose supervisor and pod-init are both stopped (lamd/pod/DESIGN.md).
func (f Fault) excludes(g Fault) bool {
	return f.family() == g.family() && (f.Target == g.Target || f.Kind == Stop)
}

// Harms returns how many nodes a blow harms at most: two roles may be those of one node.
func (b Blow) Harms() int {
	nodes := map[Target]int{}
	for _, f := range b.Faults {
		switch {
		case f.Kind == Split:
			nodes[f.Target] = 2
		case f.Kind != ClockJumps && f.Kind != Drain && f.Target != Target{}:
			nodes[f.Target] = max(nodes[f.Target], 1)
		}
	}
	sum := 0
	for _, n := range nodes {
		sum += n
	}
	return sum
}

func one[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func between(r *rand.Rand, fromMS, toMS int) time.Duration {
	return time.Duration(fromMS+r.IntN(toMS-fromMS)) * time.Millisecond
}

// Name is the kind of a fault, and what it is sent to.
func (f Fault) Name() string {
	if f.Process != "" {
		return fmt.Sprintf("%s of a %s", f.Kind, f.Process)
	}
	return string(f.Kind)
}

// String is the line of a fault in a plan.
func (f Fault) String() string {
	s := f.Name()
	if f.Kind == ClockJumps {
		s += fmt.Sprintf(" by %d s", f.Choice)
	}
	switch f.Target.Role {
	case "":
	case Leader:
		s += ", leader"
	default:
		s += fmt.Sprintf(", %s %d", f.Target.Role, f.Target.Index)
	}
	return fmt.Sprintf("%s, at %v for %v", s, f.At, f.Lasts)
}

// String describes the plan for the log of a round.
func (p Plan) String() string {
	var s strings.Builder
	fmt.Fprintf(&s, "seed %d: %s, %d x %d ranks, %d spares, %d replicas, firewall %v, output %s, backing %s, every %v, privileged %v",
		p.Seed, p.Program, p.Pods, p.PerPod, p.Spares, p.Replicas, p.Firewall, p.Output, p.Backing, p.Interval, p.Privileged)
	for i, b := range p.Blows {
		fmt.Fprintf(&s, "\n  %v after %s", b.After, map[bool]string{false: "it is protected", true: "the start"}[b.Early])
		if !p.Promised(i + 1) {
			s.WriteString(", beyond the promise")
		}
		for _, f := range b.Faults {
			fmt.Fprintf(&s, "\n    %v", f)
		}
	}
	return s.String()
}
