// Package mpi makes one MPI job of the tasks of a step, as the MPI plugins of Slurm do.
//
// A wrapper or a container can hide which MPI a task uses, so tasks are offered all protocols at once:
//
//   - PMI-1 and PMI-2, on an inherited socket. Each Node serves its tasks, and the Job joins their barriers.
//   - PMIx, from Open MPI's launcher. It runs a placeholder for each task, whose variables the task gets.
//     The step still starts the task, and so decides its streams, binding and exit status.
package mpi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

// types are the values of --mpi. That of PMIx may have a version, as in pmix_v4.
const types = "none pmi2 pmix cray_shasta"

// CheckType refuses an unknown value of --mpi.
func CheckType(name string) error {
	if base, _, _ := strings.Cut(name, "_v"); name != "" && !slices.Contains(strings.Fields(types), base) {
		return fmt.Errorf("option --mpi: %q is not one of %s", name, strings.ReplaceAll(types, " ", ", "))
	}
	return nil
}

// Step describes the tasks to Start.
type Step struct {
	Type, SiteType string     // --mpi, and MpiDefault
	ID             string     // JOB.STEP
	Hosts          []string   // by node
	Ranks          [][]int    // by node
	Commands       [][]string // of the tasks
	Dir            string
	Env            []string // of srun
	Link           string   // the interface of the pod; "" without one
}

// Setup is what a node needs to serve its tasks.
type Setup struct {
	ID, Mapping string
	Size        int
	Env         map[int]map[string]string // by rank
	Releases    map[int]string            // by rank: a FIFO that the placeholder waits on
}

// Message passes between a Node and the Job.
type Message struct {
	Barrier *pmi.Barrier // a node's arrival, or the completion
	Abort   *Abort
	Lost    *Abort // a task has failed between MPI_Init and MPI_Finalize
	Killed  bool   // a task has died of SIGKILL
	Left    bool   // all tasks of the node have ended
}

// Abort asks to kill the step.
type Abort struct {
	Reason string
	Code   int // of srun; 0 leaves it to the tasks
}

// lostGrace is how long tasks may outlive a failed one under pmi2. Slurm lets them wait for it until the
// time limit, which a protected job never reaches. A killed task gets none: the job can resume from before the kill,
// and a checkpoint in that time would take the place of that one.
const lostGrace = time.Minute

// Job is srun's side of a step's MPI job.
type Job struct {
	Setups  []*Setup // by node; nil for tasks that are not served
	Aborted chan Abort

	kind          string
	server        *pmixServer
	open          pmi.Barrier
	arrived, left map[int]bool // by node
}

// Start prepares the MPI job, before any task runs.
//
// Expected errors: one for users, if the type or the MPI is not supported, or a program needs a PMIx server and none starts.
func Start(ctx context.Context, s Step) (*Job, error) {
	if err := CheckType(s.Type); err != nil {
		return nil, err
	}
	j := &Job{
		Setups: make([]*Setup, len(s.Hosts)), Aborted: make(chan Abort, 1), kind: cmp.Or(s.Type, s.SiteType),
		open: pmi.Barrier{Seq: 1, Puts: map[string]string{}}, arrived: map[int]bool{}, left: map[int]bool{},
	}
	if s.Type == "none" || !slices.ContainsFunc(s.Commands, mayBeRank) {
		return j, nil
	}
	library := Detect(ctx, s.Commands, s.Dir, s.Env)
	if library.Protocol == cray {
		return nil, fmt.Errorf("%s uses Cray MPICH, which is not supported: build it with MPICH or Open MPI", library.file)
	}
	// Without a plugin, copies of a program behind a wrapper are independent, unless they load Slurm's own
	// PMI library, as Intel MPI does.
	if j.kind == "none" && !library.direct && !library.NeedsPMIx() && lookup(s.Env, "I_MPI_ROOT") == "" {
		return j, nil
	}
	j.describe(s)
	if !s.wantsPMIx(library) {
		return j, nil
	}
	var err error
	if j.server, err = startPMIx(ctx, s, library.file, j.abort); err != nil && library.direct {
		return nil, err
	}
	if j.server != nil || s.size() > 1 {
		j.addPMIx(library)
	}
	return j, nil
}

// wantsPMIx errs on the side of a server where tasks would silently be singletons. A single task would
// fail instead, and scripts run hundreds of those at once.
func (s Step) wantsPMIx(l Library) bool {
	switch {
	case l.Protocol == PMI1 || l.Protocol == PMI2:
		return false
	case s.size() > 1 || l.NeedsPMIx() || strings.HasPrefix(s.Type, "pmix"):
		return true
	}
	return strings.HasPrefix(s.SiteType, "pmix") && IsContainer(s.Commands[0][0])
}

func (s Step) size() int { return len(slices.Concat(s.Ranks...)) }

func (j *Job) describe(s Step) {
	layout := make([]job.PodPlacement, len(s.Ranks))
	for node, ranks := range s.Ranks {
		for _, rank := range ranks {
			layout[node].Ranks = append(layout[node].Ranks, job.Rank(rank))
		}
	}
	mapping, size := pmi.Mapping(layout), s.size()
	for node, ranks := range s.Ranks {
		setup := &Setup{ID: s.ID, Mapping: mapping, Size: size, Env: map[int]map[string]string{}, Releases: map[int]string{}}
		for _, rank := range ranks {
			setup.Env[rank] = map[string]string{"PMI_JOBID": s.ID, "PMI_RANK": fmt.Sprint(rank), "PMI_SIZE": fmt.Sprint(size)}
		}
		j.Setups[node] = setup
	}
}

func (j *Job) addPMIx(library Library) {
	for _, setup := range j.Setups {
		for rank, env := range setup.Env {
			env["MPIR_CVAR_PMI_VERSION"] = cmp.Or(library.mpichVersion, "1") // MPICH 5 does not choose between two protocols
			if j.server == nil {                                             // a namespace without a rank makes MPI_Init fail, where it would make a singleton
				env["PMIX_NAMESPACE"] = "no-launcher-of-Open-MPI-in-PATH"
				continue
			}
			maps.Copy(env, j.server.places[rank].env)
			setup.Releases[rank] = j.server.places[rank].release
		}
	}
}

// Receive takes a node's message, and returns one for all nodes, or nil.
func (j *Job) Receive(node int, m *Message) *Message {
	early := false
	switch {
	case m.Abort != nil && j.kind == "pmi2": // that plugin drops the code
		j.abort(Abort{Reason: m.Abort.Reason})
	case m.Lost != nil && j.kind == "pmi2" && m.Lost.Code != 128+int(syscall.SIGKILL):
		time.AfterFunc(lostGrace, func() { j.abort(*m.Lost) })
	case m.Abort != nil || m.Lost != nil:
		j.abort(*cmp.Or(m.Abort, m.Lost))
	case m.Left:
		j.left[node], j.arrived[node] = true, true
	case m.Barrier != nil && m.Barrier.Seq == j.open.Seq:
		maps.Copy(j.open.Puts, m.Barrier.Puts)
		j.arrived[node], early = true, m.Barrier.Early
	}
	if !early && len(j.arrived) < len(j.Setups) || len(j.left) == len(j.Setups) {
		return nil
	}
	complete := j.open
	j.open, j.arrived = pmi.Barrier{Seq: complete.Seq + 1, Puts: map[string]string{}}, maps.Clone(j.left)
	return &Message{Barrier: &complete}
}

func (j *Job) abort(a Abort) {
	select {
	case j.Aborted <- a:
	default: // the first one counts
	}
}

// Close ends the PMIx server. Unless the step was killed, an abort that it has seen is in Aborted afterwards.
func (j *Job) Close(killed bool) {
	if j.server != nil {
		j.server.close(!killed && len(j.left) == len(j.Setups))
	}
}

func lookup(env []string, name string) string {
	for _, entry := range slices.Backward(env) {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}
