package lead

import (
	"maps"
	"slices"
	"sync"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// stride is how many bytes a disk must take to count as working. It allows one about half a megabyte a second.
const stride = 16 << 20

// progress is what nodes have said of their long operations in this term. A task that has ended is kept
// until another replaces it or its job is gone. The zero value is ready. It is safe for concurrent use.
type progress struct {
	mu    sync.Mutex
	of    map[job.NodeID][]heardTask
	work  map[job.NodeID][]meter.Reading // the newest of meter.Work
	moves map[job.ID]uint64              // counts the reports of progress; see podapi.Lease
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
	if p.of == nil {
		p.of, p.work, p.moves = map[job.NodeID][]heardTask{}, map[job.NodeID][]meter.Reading{}, map[job.ID]uint64{}
	}
	news = p.hearWork(st, node, all)
	var now []heardTask
	for _, r := range all {
		j := st.Jobs[r.Job]
		if j == nil || j.Retired || r.Stage == meter.Work {
			continue
		}
		was := heardTask{began: j.Incarnation}
		if i := slices.IndexFunc(old, sameWork(r)); i >= 0 && old[i].ID == r.ID {
			was = old[i]
		}
		if r.Done/stride > was.Done/stride {
			news = append(news, conduct.Advanced{Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, Node: node})
			p.moves[r.Job]++
		}
		now = append(now, heardTask{r, was.began})
	}
	for _, t := range old {
		if j := st.Jobs[t.Job]; t.Ended && j != nil && !j.Retired && !slices.ContainsFunc(now, sameWork(t.Reading)) {
			now = append(now, t)
		}
	}
	if p.of[node] = now; now == nil {
		delete(p.of, node)
	}
	return news
}

// hearWork returns the news among the readings of meter.Work. The caller holds mu.
func (p *progress) hearWork(st *scheduler.State, node job.NodeID, all []meter.Reading) (news []conduct.Event) {
	var now []meter.Reading
	for _, r := range all {
		if j := st.Jobs[r.Job]; r.Stage != meter.Work || j == nil || j.Retired {
			continue
		}
		if now = append(now, r); slices.Contains(p.work[node], r) {
			continue
		}
		moved := !slices.ContainsFunc(p.work[node], func(o meter.Reading) bool { return o.Subject == r.Subject && o.ID == r.ID && o.Done == r.Done })
		if moved {
			p.moves[r.Job]++
		}
		news = append(news, conduct.Working{Job: r.Job, Pod: r.Pod, Node: node, Moved: moved, Awaited: r.Awaited})
	}
	if len(now) < len(p.work[node]) { // a pod has ended, and perhaps its job
		maps.DeleteFunc(p.moves, func(id job.ID, _ uint64) bool { return st.Jobs[id] == nil })
	}
	p.work[node] = now
	return news
}

// echo tells the pods of a grant of their job's progress.
func (p *progress) echo(g nodeapi.LeaseGrant) nodeapi.LeaseGrant {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, h := range g.Headers {
		g.Headers[i].Progress = p.moves[h.Job]
	}
	return g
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
