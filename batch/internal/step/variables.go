package step

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/process/wishes"
)

// exportItem is a part of the value of --export. Quotes protect commas.
var exportItem = regexp.MustCompile(`(?:"[^"]*"|'[^']*'|[^,])+`)

// exported returns the caller's variables that --export passes on.
func (p *Plan) exported() map[string]string {
	items := exportItem.FindAllString(p.Options.Export, -1)
	env := maps.Clone(p.Job.Env)
	all := len(items) == 0 || slices.ContainsFunc(items, func(item string) bool { return strings.EqualFold(item, "ALL") })
	if !all {
		// What lampause has set keeps the tasks fit for checkpoints.
		ours := variables(rankenv.Make(nil, rankenv.Target{Components: "/", Uncorrected: true}))
		maps.Copy(ours, variables(rankenv.Make(nil, rankenv.Target{Pod: true, Launcher: &rankenv.Launcher{}, Temp: rankenv.PodTemp})))
		delete(ours, "PATH")
		if env[rankenv.FabricVariable] != "" { // the provider takes part in checkpoints
			ours[wishes.Env] = ""
		}
		maps.DeleteFunc(env, func(name, _ string) bool {
			_, needed := ours[name]
			return !needed && !strings.HasPrefix(name, "SLURM") && !strings.HasPrefix(name, "LAM_")
		})
	}
	for _, item := range items {
		if last := len(item) - 1; last > 0 && item[0] == item[last] && strings.ContainsAny(item[:1], `"'`) {
			item = item[1:last]
		}
		if name, value, assigns := strings.Cut(item, "="); assigns {
			env[name] = value
		} else if value, ok := p.Job.Env[name]; ok {
			env[name] = value
		}
	}
	if all { // unlike with sbatch, the caller's values win
		maps.Copy(env, p.Job.Env)
	}
	return env
}

// stepVariables returns the environment that all tasks share.
func (p *Plan) stepVariables() map[string]string {
	var names []string
	var counts []int
	for _, share := range p.Layout {
		names, counts = append(names, share.Node.Name), append(counts, len(share.Ranks))
	}
	o, env, size := p.Options, p.exported(), p.Layout.Tasks()
	set := func(when bool, value any, names ...string) {
		for _, name := range names {
			if when {
				env["SLURM_"+name] = fmt.Sprint(value)
			}
		}
	}
	set(true, p.ID, "STEP_ID", "STEPID")
	set(true, layout.Hostlist(names), "STEP_NODELIST")
	set(true, len(names), "STEP_NUM_NODES")
	set(true, size, "STEP_NUM_TASKS")
	set(true, layout.Counts(counts), "STEP_TASKS_PER_NODE")
	set(true, p.Job.address, "LAUNCH_NODE_IPADDR", "SRUN_COMM_HOST")
	set(true, p.port(), "SRUN_COMM_PORT", "STEP_LAUNCHER_PORT")
	set(true, fmt.Sprintf("%04o", p.Job.Umask), "UMASK")
	set(!o.PreserveEnv, len(names), "NNODES")
	set(!o.PreserveEnv, size, "NTASKS", "NPROCS")
	set(!o.PreserveEnv, layout.Counts(counts), "TASKS_PER_NODE")
	set(true, cmp.Or(o.Name, env["SLURM_JOB_NAME"], filepath.Base(o.Program[0])), "JOB_NAME")
	set(o.TasksPerCore > 0, o.TasksPerCore, "NTASKS_PER_CORE")
	set(o.CPUsPerTask > 0, o.CPUsPerTask, "CPUS_PER_TASK")
	set(o.OnCommandLine("cpus-per-task") && !p.Job.Site.Before(23, 11), "cpu="+strconv.Itoa(o.CPUsPerTask), "TRES_PER_TASK")
	set(o.TasksPerNode >= slices.Max(counts), o.TasksPerNode, "NTASKS_PER_NODE")
	set(o.ThreadsPerCore > 0, o.ThreadsPerCore, "THREADS_PER_CORE")
	set(o.Overcommit, 1, "OVERCOMMIT")
	set(o.Label, 1, "LABELIO")
	set(o.Distribution.PlaneSize > 0, o.Distribution.PlaneSize, "DIST_PLANESIZE")
	method := options.Block
	if size <= len(names) {
		method = options.Cyclic
	}
	set(true, cmp.Or(o.Distribution.Text, method), "DISTRIBUTION")
	return env
}

// port stands for the one on which srun listens. Nothing listens on it; programs derive names and ports of
// their own from it, so it differs between steps.
func (p *Plan) port() int {
	job, _ := strconv.ParseUint(p.Job.ID, 10, 32) // any number will do
	return 61000 + (int(job)*61+p.ID)%4000
}

// nodeVariables returns the environment that the tasks of a node share.
func nodeVariables(step map[string]string, id int, share layout.Share) map[string]string {
	env := maps.Clone(step)
	var ranks []string
	for _, rank := range share.Ranks {
		ranks = append(ranks, strconv.Itoa(rank))
	}
	if address, ok := env["SLURM_TOPOLOGY_ADDR"]; ok {
		env["SLURM_TOPOLOGY_ADDR"] = address[:strings.LastIndex(address, ".")+1] + share.Node.Name
	}
	env["SLURMD_NODENAME"], env["SLURM_NODEID"] = share.Node.Name, strconv.Itoa(id)
	env["SLURM_GTIDS"], env["SLURM_CPUS_ON_NODE"] = strings.Join(ranks, ","), strconv.Itoa(len(share.CPUs))
	return env
}
