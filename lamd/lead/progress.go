package lead

import (
	"slices"
	"sync"

	"github.com/lampause/lampause/internal/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// stride is how many bytes a disk must take to count as working. It allows one about half a megabyte a second.
const stride = 16 << 20

// progress is what nodes have said of their long operations in this term. A task that has ended is kept
// until another replaces it or its job is gone. The zero value is ready. It is safe for concurrent use.
type progress struct {
	mu sync.Mutex
	of map[job.NodeID][]heardTask
}

type heardTask struct {
	meter.Reading
	began job.Incarnation // of its job, when it was first heard of
}

// hear takes the readings of a node, and returns the news for the conductor.
func (p *progress) hear(st *scheduler.State, node job.NodeID, all []meter.Reading) (news []conduct.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.of[node]
	var now []heardTask
	for _, r := range all {
		j := st.Jobs[r.Job]
		if j == nil || j.Retired {
			continue
		}
		was := heardTask{began: j.Incarnation}
		if i := slices.IndexFunc(old, sameWork(r)); i >= 0 && old[i].ID == r.ID {
			was = old[i]
		}
		if r.Done/stride > was.Done/stride {
			news = append(news, conduct.Advanced{Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, Node: node})
		}
		now = append(now, heardTask{r, was.began})
	}
	for _, t := range old {
		if j := st.Jobs[t.Job]; t.Ended && j != nil && !j.Retired && !slices.ContainsFunc(now, sameWork(t.Reading)) {
			now = append(now, t)
		}
	}
	if p.of == nil {
		p.of = map[job.NodeID][]heardTask{}
	}
	if p.of[node] = now; now == nil {
		delete(p.of, node)
	}
	return news
}

func sameWork(r meter.Reading) func(heardTask) bool {
	return func(t heardTask) bool { return t.Job == r.Job && t.Pod == r.Pod && t.Stage == r.Stage }
}

// list returns the tasks of a job on living nodes, without those that ended in earlier incarnations.
func (p *progress) list(st *scheduler.State, j *scheduler.Job) (all []meter.Reading) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, tasks := range p.of {
		for _, t := range tasks {
			if t.Job == j.ID && st.Nodes[node].State == scheduler.Alive && (!t.Ended || t.began == j.Incarnation) {
				all = append(all, t.Reading)
			}
		}
	}
	return all
}

// Readings returns the progress of the nodes with the images and the memory of a job.
func (l *Lead) Readings(j *scheduler.Job) []meter.Reading {
	t := l.term()
	if t == nil {
		return nil
	}
	return t.progress.list(l.cfg.Scheduler.State(), j)
}
