package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

// Size is what a local cluster of so many nodes costs. Ranks nap while they wait for each
// other, so that there may be more of them than cores.
type Size struct {
	Nodes    int             `json:"nodes"`
	BootS    float64         `json:"boot_s"`
	Quiet    map[string]Cost `json:"quiet"`    // of daemons without a job, by their part in raft
	WithJob  map[string]Cost `json:"with_job"` // ... while one runs
	Stall    *Stall          `json:"stall,omitempty"`
	Recovery *Recovery       `json:"recovery,omitempty"`
}

// Cost is what daemons take of the machine.
type Cost struct {
	Percent Sample `json:"percent"`    // of one core
	Runs    Sample `json:"runs_per_s"` // how often a thread got a core
}

// Settings of the part "nodes".
const (
	fewNodes, moreNodes, mostNodes = 4, 16, local.MaxNodes

	settle = 5 * time.Second // for gossip to converge
	watch  = 10 * time.Second
	napMS  = 20
)

// nodes measures clusters of their own, of three sizes.
func (s *Suite) nodes(ctx context.Context) error {
	for _, n := range []int{fewNodes, moreNodes, mostNodes} {
		s.Log.Info().Int("nodes", n).Msg("measuring")
		size, err := s.size(ctx, n)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		s.result.Sizes = append(s.result.Sizes, size)
	}
	return nil
}

// size measures a cluster of n nodes, one of which is a spare. Its job has no more than
// moreNodes ranks: a small machine does not carry a pod on each of the most nodes.
func (s *Suite) size(ctx context.Context, n int) (size Size, err error) {
	sub := &Suite{Ranks: min(n-1, moreNodes), Rounds: s.Rounds, MB: s.MB, Log: s.Log, dir: s.dir, nap: napMS}
	began := time.Now()
	sub.cluster, err = Boot(ctx, BootOptions{Lam: s.Lam, Dir: filepath.Join(s.dir, fmt.Sprint(n)), Nodes: n - 1, Spares: 1, Slots: 1})
	if err != nil {
		return size, err
	}
	defer func() { err = errors.Join(err, sub.cluster.Halt(ctx)) }()
	size = Size{Nodes: n, BootS: time.Since(began).Seconds()}
	if size.Quiet, err = sub.cluster.costs(ctx); err != nil {
		return size, err
	}
	if size.WithJob, err = sub.costsWithJob(ctx); err != nil || n > moreNodes {
		return size, err
	}
	if err = sub.stall(ctx); err == nil {
		err = sub.recovery(ctx)
	}
	size.Stall, size.Recovery = sub.result.Stall, sub.result.Recovery
	return size, err
}

// costsWithJob is Cluster.costs while a job runs that has a checkpoint.
func (s *Suite) costsWithJob(ctx context.Context) (map[string]Cost, error) {
	r, kill, err := s.background(ctx)
	if err != nil {
		return nil, err
	}
	defer kill()
	if _, err := s.cluster.Checkpoint(ctx, r.ID); err != nil {
		return nil, err
	}
	return s.cluster.costs(ctx)
}

// costs watches the daemons of a local cluster for a while.
func (c *Cluster) costs(ctx context.Context) (map[string]Cost, error) {
	if err := pause(ctx, settle); err != nil {
		return nil, err
	}
	nodes, err := c.client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	held, err := local.Find(ctx, c.dirs())
	if err != nil {
		return nil, err
	}
	before, err := usages(held.Nodes)
	if err == nil {
		err = pause(ctx, watch)
	}
	if err != nil {
		return nil, err
	}
	after, err := usages(held.Nodes)
	if err != nil {
		return nil, err
	}
	percent, runs := map[string][]float64{}, map[string][]float64{}
	for _, n := range nodes {
		role := n.Raft
		if !slices.Contains(raftRoles(), role) {
			role = nonVoter
		}
		a, b := before[n.Node], after[n.Node]
		percent[role] = append(percent[role], 100*(b.time-a.time).Seconds()/b.at.Sub(a.at).Seconds())
		runs[role] = append(runs[role], float64(b.runs-a.runs)/b.at.Sub(a.at).Seconds())
	}
	out := map[string]Cost{}
	for role := range percent {
		out[role] = Cost{Summarize(percent[role]), Summarize(runs[role])}
	}
	return out, nil
}

const nonVoter = "nonvoter"

func raftRoles() []string { return []string{nonVoter, "voter", "leader"} }

// usage is the processor use of the threads of a process up to a point in time.
type usage struct {
	at   time.Time
	time time.Duration
	runs int64
}

// usages reads the usage of every daemon (Documentation/scheduler/sched-stats.rst of Linux).
func usages(nodes []local.Node) (map[job.NodeID]usage, error) {
	out := map[job.NodeID]usage{}
	for _, n := range nodes {
		threads, err := procfs.Tasks(n.DaemonPID)
		if err != nil {
			return nil, fmt.Errorf("daemon of %s: %w", n.Node, err)
		}
		u := usage{at: time.Now()}
		for _, t := range threads {
			s, err := procfs.ReadSchedstat(t)
			if err != nil {
				return nil, fmt.Errorf("daemon of %s: %w", n.Node, err)
			}
			u.time, u.runs = u.time+s.Ran, u.runs+s.Turns
		}
		out[n.Node] = u
	}
	return out, nil
}

// sizes adds what clusters of several sizes cost.
func (l *rows) sizes(all []Size) {
	for _, s := range all {
		l.add(fmt.Sprintf("boot of %d nodes", s.Nodes), "s", Summarize([]float64{s.BootS}), "")
		for _, role := range raftRoles() {
			if c, ok := s.Quiet[role]; ok {
				l.judge("  quiet "+role, "%", c.Percent, quietBar, "<= 0.3 of a core", c.note())
			}
		}
		for _, role := range raftRoles() {
			if c, ok := s.WithJob[role]; ok {
				l.add("  "+role+" with a job", "%", c.Percent, c.note())
			}
		}
		if s.Stall == nil || s.Recovery == nil {
			continue
		}
		few := all[0]
		l.grown(fmt.Sprintf("stall at %d MB in all", s.Stall.MB), s.Stall.Parts["stall_ms"], few.Stall.Parts["stall_ms"], s.Nodes, few.Nodes)
		l.grown("recovery without detection and fence", s.Recovery.PauseMS, few.Recovery.PauseMS, s.Nodes, few.Nodes)
		if !s.Recovery.Equal {
			l.list[len(l.list)-1].Verdict, l.list[len(l.list)-1].Note = Missed, "DIGESTS DIFFER"
		}
		l.add("  detection", "ms", s.Recovery.Parts["detect"], "")
		l.silences("  ", s.Recovery)
	}
}

// grown adds a time, and its ratio to that of the smallest cluster.
func (l *rows) grown(name string, now, least Sample, nodes, few int) {
	l.add("  "+name, "ms", now, "")
	if nodes != few {
		l.judge(fmt.Sprintf("  ratio to %d nodes", few), "", Summarize(Ratios([]float64{now.Median}, []float64{least.Median})), growthBar, "<= 2", "")
	}
}

func (c Cost) note() string { return fmt.Sprintf("its threads run %.0f times a second", c.Runs.Median) }
