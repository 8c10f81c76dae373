package scheduler

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

const dir = job.NodeID("/scratch/run")

// fromDir is the record of job 1 as its newest epoch in a shared directory has it.
func fromDir(p *play) Job {
	j := *p.st.Jobs[1]
	e := *j.Newest()
	e.Images = slices.Clone(e.Images)
	for i := range e.Images {
		e.Images[i].Holders = []job.NodeID{dir}
	}
	j.ID, j.Born, j.Key, j.Epochs = 0, 1, "k", []Epoch{e}
	j.Shared = &Shared{Dir: string(dir), Epochs: []job.Epoch{1, e.Epoch}, Storing: e.Epoch, Term: 1}
	return j
}

// TestRestartFromSharedDirectory: a job from elsewhere gets a number that nobody has, and pods
// with the names that its ranks know. It goes on once, whatever number it is called by.
func TestRestartFromSharedDirectory(t *testing.T) {
	p := newPlay(t)
	p.run(nil)
	p.checkpoint(1, "n3")
	p.st.Jobs[1].Key = "other"
	from := fromDir(p)
	p.do(Command{Restart: &Restart{Job: from}})
	j := p.st.Jobs[2]
	if j == nil || j.State != job.Recovering || j.Pods[1].Hostname != "lam-j1-p1" || j.Pods[1].IP != p.st.Jobs[1].Pods[1].IP {
		t.Fatalf("%+v", j)
	}
	if j.Kept(j.Epochs[0].Epoch, 1) {
		t.Error("nodes keep images for what another cluster was storing")
	}
	if p.st.Lasting(j.Epochs[0].Images[0].Holders) != 0 || p.st.Protected(j) != "AT_RISK" {
		t.Error("a shared directory counts as a node")
	}
	if r := p.try(Command{Restart: &Restart{Job: from}}); r == nil || r.Code != apierror.Busy {
		t.Errorf("a second time: %+v", r)
	}
	p.do(dead(ref(4, 1)))
	if h := p.st.Jobs[2].Epochs[0].Images[0].Holders; len(h) != 1 {
		t.Errorf("the death of a node took the directory: %v", h)
	}
	p.do(Command{Damaged: &Damaged{Job: 2, Epoch: j.Epochs[0].Epoch, Nodes: []job.NodeID{dir}}})
	if j := p.st.Jobs[2]; !j.State.Final() || *j.ExitCode != job.ExitNoNodes {
		t.Errorf("without an image: %s", j.State)
	}
}

// TestStore: the nodes keep an epoch while it is on its way, and files can go back to all that
// a directory has, but not into a future that was given up.
func TestStore(t *testing.T) {
	p := newPlay(t)
	p.run(nil)
	store := func(storing job.Epoch, epochs ...job.Epoch) Command {
		return Command{Store: &Store{Job: 1, Was: p.st.Jobs[1].Shared, In: &Shared{Dir: string(dir), Epochs: epochs, Storing: storing, Term: 1}}}
	}
	if r := p.try(store(1, 1)); r == nil || r.Code != apierror.Stale {
		t.Errorf("an epoch that is not there: %+v", r)
	}
	p.checkpoint(1)
	p.do(store(1, 1))
	p.checkpoint(1)
	p.checkpoint(1)
	j := p.st.Jobs[1]
	if !j.Kept(1, 1) || j.Kept(1, 2) || j.Kept(2, 1) {
		t.Error("the nodes keep other epochs than the one on its way")
	}
	p.do(Command{Collect: &Collect{Job: 1, Before: 3, But: 1}})
	if j = p.st.Jobs[1]; len(j.Epochs) != 2 || j.Epochs[0].Epoch != 1 {
		t.Errorf("epochs %+v", j.Epochs)
	}
	p.do(store(0, 1))
	if e := p.events(); len(e) != 1 || e[0] != "checkpoint.stored" {
		t.Errorf("events %v", e)
	}
	p.do(Command{Collect: &Collect{Job: 1, Before: 3}})
	if j = p.st.Jobs[1]; len(j.Epochs) != 1 || j.Oldest() != 1 {
		t.Errorf("files go back to %d; epochs %+v", j.Oldest(), j.Epochs)
	}
	p.checkpoint(1)
	p.do(store(4, 1, 4))
	late := store(4, 1)
	p.do(store(0, 1, 4))
	if r := p.try(late); r == nil || r.Code != apierror.Stale {
		t.Errorf("what has changed meanwhile was overwritten: %+v", r)
	}
	p.do(Command{End: &End{Job: 1, Keep: true, Code: 75}}, Command{Retire: &Retire{Job: 1}},
		Command{Restart: &Restart{Job: Job{ID: 1}, Epoch: 3}})
	if s := p.st.Jobs[1].Shared; !slices.Equal(s.Epochs, []job.Epoch{1}) {
		t.Errorf("after a restart from epoch 3 files could go back to %v", s.Epochs)
	}
	for _, late := range []Command{{Store: &Store{Job: 1, Life: "before", Was: p.st.Jobs[1].Shared}}, {End: &End{Job: 1, Life: "before", Code: 75}}} {
		if r := p.try(late); r == nil || r.Code != apierror.Stale {
			t.Errorf("what was said of the life before holds for the next: %+v", r)
		}
	}
}
