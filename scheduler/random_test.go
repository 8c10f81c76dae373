package scheduler

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// TestRandomHistories applies random commands, most of them sensible, and
// checks after each one what may never happen. A failing seed replays exactly.
func TestRandomHistories(t *testing.T) {
	tier.Cluster(t)
	seeds := 2000
	if testing.Short() || tier.Sampled() {
		seeds = 300
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000))
	var next, commits, recoveries, ended atomic.Int64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for seed := int(next.Add(1)) - 1; seed < seeds && !t.Failed(); seed = int(next.Add(1)) - 1 {
				h := &history{rnd: rand.New(rand.NewPCG(uint64(seed), 7))} //nolint:gosec // a test
				for range 120 {
					if err := h.step(); err != nil {
						t.Errorf("seed %d: %v\n%s", seed, err, h.story())
						return
					}
				}
				commits.Add(int64(h.commits))
				recoveries.Add(int64(h.recoveries))
				ended.Add(int64(h.ended))
			}
		})
	}
	wg.Wait()
	t.Logf("%d seeds: %d commits, %d recoveries, %d ends", seeds, commits.Load(), recoveries.Load(), ended.Load())
	if commits.Load() == 0 || recoveries.Load() == 0 || ended.Load() == 0 {
		t.Error("the histories do not reach everything")
	}
}

type history struct {
	rnd                        *rand.Rand
	st                         *State
	index                      uint64
	log                        []Command
	commits, recoveries, ended int
}

// story tells the commands so far, one a line.
func (h *history) story() string {
	var b strings.Builder
	for _, c := range h.log {
		raw, err := json.Marshal(c)
		fmt.Fprintf(&b, "%s%v\n", raw, err)
	}
	return b.String()
}

// step applies one command. Every tenth one goes through JSON, as in the log,
// and what it must leave alone is compared.
func (h *history) step() error {
	c := h.command()
	h.log = append(h.log, c)
	back, pure := c, h.rnd.IntN(10) == 0
	var before []byte
	if pure {
		raw, err := json.Marshal(c)
		if err != nil {
			return err
		}
		back = Command{}
		if err := json.Unmarshal(raw, &back); err != nil {
			return err
		}
		if before, err = json.Marshal(h.st); err != nil {
			return err
		}
	}
	old := h.st
	h.index++
	next, acts := Step(old, h.index, back)
	if len(acts) == 1 && acts[0].Refusal != nil && acts[0].Refusal.Code == apierror.Internal {
		return acts[0].Refusal
	}
	if pure {
		if after, err := json.Marshal(old); err != nil || string(after) != string(before) {
			return fmt.Errorf("the old state was changed (%v)", err) //nolint:errorlint // mostly nil
		}
	}
	h.st = next
	if err := Check(next); err != nil {
		return err
	}
	if err := healthHolds(next); err != nil {
		return err
	}
	if old == nil {
		return nil
	}
	return h.transition(old, next, c, acts)
}

// transition checks what may not happen between two states.
func (h *history) transition(old, next *State, c Command, acts []Action) error {
	if err := yieldRightly(next); err != nil {
		return err
	}
	if next.View < old.View || next.LastJob < old.LastJob || next.LastSeq < old.LastSeq {
		return fmt.Errorf("a counter went back")
	}
	for id, j := range next.Jobs {
		o := old.Jobs[id]
		if o == nil {
			continue
		}
		switch {
		case j.Incarnation < o.Incarnation || j.Incarnation > o.Incarnation+2:
			return fmt.Errorf("job %v: incarnation %d after %d", id, j.Incarnation, o.Incarnation)
		case j.LastEpoch < o.LastEpoch:
			return fmt.Errorf("job %v: epoch number %d after %d", id, j.LastEpoch, o.LastEpoch)
		case o.State.Final() && !j.State.Final() && c.Restart == nil:
			return fmt.Errorf("job %v rose from %s to %s", id, o.State, j.State)
		case o.Recovery != nil && j.Newest() != nil && j.Newest().Epoch > o.Newest().Epoch:
			return fmt.Errorf("job %v: committed while recovering", id)
		case o.Recovery != nil && j.Recovery != nil && j.Incarnation == o.Incarnation && j.Recovery.Epoch != o.Recovery.Epoch:
			return fmt.Errorf("job %v: a recovery changed its epoch", id)
		}
		if j.Newest() != nil && (o.Newest() == nil || j.Newest().Epoch > o.Newest().Epoch) && c.Restart == nil {
			h.commits++
			if o.Tentative == nil || o.Tentative.Epoch != j.Newest().Epoch {
				return fmt.Errorf("job %v: committed epoch %d, which was not open", id, j.Newest().Epoch)
			}
		}
		if j.Recovery != nil && j.Incarnation > o.Incarnation {
			h.recoveries++
			if err := wellPlaced(old, next, j); err != nil {
				return err
			}
		}
		if j.State.Final() && !o.State.Final() {
			h.ended++
		}
	}
	for _, a := range acts {
		if a.Kind == ActDrop && slices.Contains(next.ImagesOn(a.Node, a.Job), a.Epoch) && next.Jobs[a.Job].Find(a.Epoch) != nil {
			return fmt.Errorf("job %v: epoch %d dropped on %s, and still recorded", a.Job, a.Epoch, a.Node)
		}
	}
	return nil
}

// wellPlaced checks that lost pods are where their job allows, and that no node that took
// over is still offered as a spare. Those that were there in the state of before may stay.
func wellPlaced(old, s *State, j *Job) error {
	for _, l := range j.Recovery.Lost {
		if l.To == "" {
			continue
		}
		if err := inItsPlace(old, s, j, &j.Pods[l.Pod]); err != nil && l.To != l.From && l.To != old.Jobs[j.ID].Pods[l.Pod].Node {
			return err
		}
		if why := s.Nodes[l.To].Machine.Lacks(j.recoveryEpoch(j.Recovery.Epoch).Images[l.Pod].Machine); why != "" && l.To != l.From {
			return fmt.Errorf("%v: pod %d moved to %s, where %s", j, l.Pod, l.To, why)
		}
		for _, o := range s.Jobs {
			if slices.Contains(s.spares(o), l.To) {
				return fmt.Errorf("%v: node %s is in use and offered to job %v", j, l.To, o.ID)
			}
		}
	}
	return nil
}

// inItsPlace checks that a pod has a node for itself, or shares it only with --no-spare
// share and while no node is free, but for one that joined in the same step.
func inItsPlace(old, s *State, j *Job, p *Pod) error {
	if slices.IndexFunc(j.Pods, func(o Pod) bool { return o.Node == p.Node && o.Index != p.Index }) < 0 {
		return nil
	}
	if j.Spec.NoSpare != job.NoSpareShare {
		return fmt.Errorf("%v: node %s used twice", j, p.Node)
	}
	for _, n := range s.spares(j) {
		if old.IsAlive(NodeRef{Node: n, Boot: s.Nodes[n].Boot}) && s.Nodes[n].Machine.Lacks(j.recoveryEpoch(j.Recovery.Epoch).Images[p.Index].Machine) == "" {
			return fmt.Errorf("%v: pod %d shares node %s, and %s is free", j, p.Index, p.Node, n)
		}
	}
	return nil
}

func (h *history) command() Command {
	if h.st == nil || len(h.st.Nodes) < 3 {
		return Command{Join: h.join()}
	}
	alive := h.st.AliveNodes()
	ids := h.st.JobIDs()
	if r := h.rnd.IntN(100); r < 8 || len(ids) == 0 {
		if r < 3 || len(alive) < 3 {
			return Command{Join: h.join()}
		}
		key := h.rnd.IntN(40)
		return Command{Submit: &Submit{Key: fmt.Sprint(key), Spec: h.spec(), FromStart: key%2 == 0}}
	} else if r < 13 && len(alive) > 0 {
		c := &DeclareDead{DetectMS: 1}
		for range 1 + h.rnd.IntN(2) {
			n := alive[h.rnd.IntN(len(alive))]
			c.Nodes = append(c.Nodes, NodeRef{Node: n.ID, Boot: n.Boot})
		}
		return Command{DeclareDead: c}
	} else if r < 14 && len(alive) > 0 {
		return Command{Leave: &Leave{Node: alive[h.rnd.IntN(len(alive))].ID}}
	} else if r < 16 && len(alive) > 0 {
		d := &Drain{Nodes: []job.NodeID{alive[h.rnd.IntN(len(alive))].ID}, Off: h.rnd.IntN(2) == 0}
		if !d.Off {
			d.By, d.Due = int64(h.rnd.IntN(2)), int64(h.rnd.IntN(2))
		}
		return Command{Drain: d}
	} else if r < 20 {
		return Command{Join: h.join()}
	} else if r < 24 && len(alive) > 0 {
		n := alive[h.rnd.IntN(len(alive))]
		c := []Health{{}, {Mending: true}, {Unhealthy: "sick"}, {Unhealthy: "worse"}, {Unchecked: "missing"}}[h.rnd.IntN(5)]
		c.Node = NodeRef{Node: n.ID, Boot: n.Boot}
		return Command{Health: &c}
	}
	return h.jobCommand(h.st.Jobs[ids[h.rnd.IntN(len(ids))]])
}

func (h *history) join() *Join {
	id := job.NodeID(fmt.Sprintf("n%d", 1+h.rnd.IntN(6)))
	j := &Join{Node: id, Boot: 1, Session: uint64(h.rnd.IntN(3)), Slots: 1 + h.rnd.IntN(3), Role: Compute}
	for _, id := range h.st.clone().JobIDs() {
		j.Unsettled = append(j.Unsettled, UnsettledPod{PodID: job.PodID{Job: id}}) // pod 0, so that some replaced pods are, and others not
	}
	if h.rnd.IntN(3) == 0 {
		j.Role = Spare
	}
	if h.st != nil {
		if n, ok := h.st.Nodes[id]; ok {
			j.Boot = n.Boot + job.Boot(h.rnd.IntN(2))
		}
	}
	// A machine changes between boots, if ever.
	j.Machine = machine([][]string{nil, {"avx"}, {"avx", "avx2"}, {"avx", "fma"}}[(int(id[1])+int(j.Boot))%4])
	return j
}

func (h *history) spec() job.Spec {
	s := testSpec(args{"n": fmt.Sprint(1 + h.rnd.IntN(6)), "files": "undo"})
	s.NoSpare = []string{job.NoSpareWait, job.NoSpareShare, job.NoSpareAbort}[h.rnd.IntN(3)]
	s.OnFailure = []string{job.OnFailurePause, job.OnFailurePause, job.OnFailurePause, job.OnFailureRestart, job.OnFailureAbort}[h.rnd.IntN(5)]
	s.MapBy = []string{job.MapByBlock, job.MapByNode}[h.rnd.IntN(2)]
	s.Class = []string{"", job.ClassLow, job.ClassLow, job.ClassUrgent}[h.rnd.IntN(4)]
	return s
}

func (h *history) jobCommand(j *Job) Command {
	inc := j.Incarnation
	if h.rnd.IntN(20) == 0 {
		inc--
	}
	pod := job.PodIndex(h.rnd.IntN(len(j.Pods)))
	switch h.rnd.IntN(16) {
	case 0, 1, 2:
		return Command{Started: &Started{Job: j.ID, Incarnation: inc}}
	case 3, 4:
		return Command{BeginEpoch: &BeginEpoch{Job: j.ID, Incarnation: inc, Term: 1, Attempt: h.rnd.Uint64N(1000)}}
	case 5, 6, 7, 8:
		return Command{Commit: h.commit(j, inc)}
	case 9:
		return Command{Abandon: &Abandon{Job: j.ID, Epoch: j.LastEpoch}}
	case 10:
		return Command{Collect: &Collect{Job: j.ID, Before: j.LastEpoch}}
	case 11:
		c := &Recover{Job: j.ID, Incarnation: inc, Why: WhyKilled, Pods: []job.PodIndex{pod}}
		switch h.rnd.IntN(5) {
		case 2:
			c.Why, c.Pods = WhySpread, nil
		case 0:
			c.Why, c.Move = WhyRedo, []job.PodIndex{pod}
		case 1:
			c.Why, c.Pods = WhyDrained, nil
		}
		return Command{Recover: c}
	case 12, 13:
		return Command{Recovered: &Recovered{Job: j.ID, Incarnation: inc, Wrote: true}}
	case 14:
		if h.rnd.IntN(4) > 0 {
			alive := h.st.AliveNodes()
			if len(alive) == 0 {
				return Command{Note: &Note{}}
			}
			n := alive[h.rnd.IntN(len(alive))]
			return Command{Replicated: &Replicated{Job: j.ID, Epoch: j.LastEpoch, Pod: pod, Node: NodeRef{Node: n.ID, Boot: n.Boot}}}
		}
		return Command{End: &End{Job: j.ID, Code: h.rnd.IntN(2), Keep: h.rnd.IntN(2) == 0}}
	}
	if j.State.Final() && h.rnd.IntN(2) == 0 {
		return Command{Restart: &Restart{Job: Job{ID: j.ID}}}
	}
	return Command{Retire: &Retire{Job: j.ID}}
}

func (h *history) commit(j *Job, inc job.Incarnation) *Commit {
	c := &Commit{Job: j.ID, Incarnation: inc, Epoch: j.LastEpoch}
	all := h.st.AliveNodes()
	for i := range j.Pods {
		im := PodImage{Pod: job.PodIndex(i), Holders: []job.NodeID{j.Pods[i].Node}}
		if len(all) > 0 {
			im.Holders = append(im.Holders, all[h.rnd.IntN(len(all))].ID)
		}
		c.Images = append(c.Images, im)
	}
	return c
}

// healthHolds checks that health checks have drained exactly the unhealthy nodes, and never most nodes.
func healthHolds(s *State) error {
	out := 0
	for _, n := range s.AliveNodes() {
		unfit := n.Unhealthy != "" && !s.HealthIgnored
		if unfit && !n.Mending && (!n.Drained || n.FreeBy != 0) || n.ByHealth && !unfit {
			return fmt.Errorf("node %+v, checks ignored: %t", n, s.HealthIgnored)
		}
		if n.ByHealth {
			out++
		}
	}
	if open := len(s.OpenNodes()); out > open {
		return fmt.Errorf("health checks have drained %d nodes and left %d", out, open)
	}
	return nil
}
