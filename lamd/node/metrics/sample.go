package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// labels of a series. The label for a job is not "job", which Prometheus uses itself.
type labels = prometheus.Labels

// sheet takes the series of one answer.
type sheet chan<- prometheus.Metric

func (s sheet) gauge(name, help string, value float64, l labels) {
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, l), prometheus.GaugeValue, value)
}

func (s sheet) counter(name, help string, value float64, l labels) {
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, l), prometheus.CounterValue, value)
}

// sample is what one scrape collects, for a caller who may see only some jobs.
type sample struct {
	cfg   Config
	known func(*scheduler.Job) bool
}

// Describe implements prometheus.Collector. Which series there are is found out when they are
// collected.
func (s sample) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s sample) Collect(out chan<- prometheus.Metric) {
	leads := s.node(out)
	if !leads {
		return
	}
	st := s.cfg.State()
	nodes(out, st)
	jobs(out, st, s.known)
}

// node reports on this node, and returns whether it leads.
func (s sample) node(out sheet) (leads bool) {
	self := labels{"node": string(s.cfg.Self)}
	leader, known := s.cfg.Leader()
	leads = known && leader == s.cfg.Self
	out.gauge("lam_has_leader", "1 while the node knows who leads the cluster, which takes a majority of the voting nodes.", truth(known), self)
	out.gauge("lam_is_leader", "1 on the node that leads. It alone has the metrics of the cluster and of jobs.", truth(leads), self)

	const free, freeHelp = "lam_images_free_bytes", "What checkpoints may still take on the node. A part of the disk is left to others."
	space, err := s.cfg.Space()
	switch {
	case err != nil:
		out <- prometheus.NewInvalidMetric(prometheus.NewDesc(free, freeHelp, nil, self), err)
	case space.Size > 0:
		out.gauge(free, freeHelp, float64(space.Free), self)
		out.gauge("lam_images_disk_bytes", "Size of the disk with the checkpoints, or of the memory where they are in that.", float64(space.Size), self)
	}
	return leads
}

// nodes reports on all nodes.
func nodes(out sheet, st *scheduler.State) {
	type kind struct {
		role  scheduler.Role
		state scheduler.NodeState
	}
	count := map[kind]int{}
	drained, spares := 0, 0
	for _, n := range st.Nodes {
		count[kind{n.Role, n.State}]++
		if n.State == scheduler.Alive && n.Drained {
			drained++
		}
	}
	for _, role := range []scheduler.Role{scheduler.Compute, scheduler.Spare} {
		for _, state := range []scheduler.NodeState{scheduler.Alive, scheduler.Dead, scheduler.Left} {
			out.gauge("lam_nodes", "Nodes by role (compute, spare) and state (alive, dead, left).",
				float64(count[kind{role, state}]), labels{"role": string(role), "state": string(state)})
		}
	}
	for _, n := range st.OpenNodes() {
		if n.Role == scheduler.Spare {
			spares++
		}
	}
	out.gauge("lam_nodes_drained", "Living nodes that are kept free of new ranks.", float64(drained), nil)
	out.gauge("lam_spares_free", "Spares that could take lost ranks now.", float64(spares), nil)

	stored := map[job.NodeID]int64{}
	for _, j := range st.Jobs {
		if e := j.Newest(); e != nil && !j.State.Final() {
			for _, im := range e.Images {
				for _, n := range im.Holders {
					stored[n] += im.Bytes
				}
			}
		}
	}
	for _, n := range st.AliveNodes() {
		out.gauge("lam_node_checkpoint_bytes", "What the newest checkpoints of all running jobs take on a node, copies for others included.",
			float64(stored[n.ID]), labels{"node": string(n.ID)})
	}
}

// jobs reports on the jobs that have not ended.
func jobs(out sheet, st *scheduler.State, known func(*scheduler.Job) bool) {
	count := map[job.State]int{}
	for _, id := range st.JobIDs() {
		if j := st.Jobs[id]; !j.State.Final() && known(j) {
			count[j.Shown()]++
			one(out, st, j)
		}
	}
	for _, state := range []job.State{job.Starting, job.Running, job.Checkpointing, job.Recovering, job.Suspended} {
		out.gauge("lam_jobs", "Jobs that have not ended, by state.", float64(count[state]), labels{"state": string(state)})
	}
}

// one reports on a job.
func one(out sheet, st *scheduler.State, j *scheduler.Job) {
	id := labels{"job_id": j.ID.String()}
	out.gauge("lam_job_ranks", "Ranks of the job.", float64(j.Spec.Processes()), id)
	out.gauge("lam_job_protected", "1 while `lam jobs` says YES and names no obstacle: all images of the newest checkpoint are on two nodes or more, and newer ones succeed. Spares, and what the job is to do without one, are not considered: `lam spares` does that.",
		truth(st.Protected(j) == "YES" && j.Exposed() == ""), id)
	out.gauge("lam_job_checkpoints_missed", "Checkpoints that failed since the newest one.", float64(j.Missed), id)
	out.gauge("lam_job_checkpoint_interval_seconds", "Time between checkpoints as planned now, 0 for none.", j.Interval().Seconds(), id)
	if e := j.Newest(); e != nil {
		out.gauge("lam_job_checkpoint_timestamp_seconds", "When the newest checkpoint was committed, in Unix time.", float64(e.AtMS)/1000, id)
		out.gauge("lam_job_checkpoint_stall_seconds", "How long ranks stood still for the newest checkpoint.", e.StallMS/1000, id)
		out.gauge("lam_job_checkpoint_bytes", "Size of the newest checkpoint, without its copies.", float64(e.Bytes), id)
		out.gauge("lam_job_checkpoint_new_bytes", "What was written for the newest checkpoint; the rest is shared with earlier ones.", float64(e.NewBytes()), id)
	}
	out.counter("lam_job_recoveries_total", "Recoveries of the job, with its restarts and moves.", float64(j.Recoveries), id)
	if n := len(j.Bills); n > 0 {
		recovery(out, id, j.Bills[n-1])
	}
}

// phases are those that docs/events.md explains. The pods of a job report other phases too,
// and the job's owner can make them report anything.
func phases() []string {
	return []string{"detect", "agree", "fence", "stop", "files", "rollback", "restore", "rewire", "refill"}
}

// recovery reports the cost of a job's newest recovery.
func recovery(out sheet, id labels, b scheduler.Bill) {
	seconds := func(phase string) float64 { return b.MS[phase] / 1000 }
	out.gauge("lam_job_recovery_seconds", "How long the newest recovery took, from the first sign of the loss until all ranks went on.", seconds("detect")+seconds("total"), id)
	out.gauge("lam_job_recovery_lost_work_seconds", "Run time that the newest recovery went back.", seconds("lost_work"), id)
	for _, phase := range phases() {
		if _, had := b.MS[phase]; had {
			out.gauge("lam_job_recovery_phase_seconds", "Phases of the newest recovery, as in docs/events.md. Some overlap.", seconds(phase), labels{"job_id": id["job_id"], "phase": phase})
		}
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
