package options

import (
	"errors"
	"slices"
	"strings"
)

// row is one option of srun.
type row struct {
	syntax    Syntax
	variables string // input variables, of which later ones win
	set       setter
}

// setter checks a value and stores it.
type setter func(value string) error

// table lists every option. Source: srun(1) and "srun --help" of Slurm 22.05 to 26.05.
func (o *Options) table() []row {
	return slices.Concat(o.placementRows(), o.taskRows(), refusedRows(), tuningRows(), idleRows())
}

// Known lists the options of srun.
func Known() (all []Syntax) {
	for _, r := range new(Options).table() {
		all = append(all, r.syntax)
	}
	return all
}

// Variables lists the input variables of srun.
func Variables() (all []string) {
	for _, r := range new(Options).table() {
		all = append(all, strings.Fields(r.variables)...)
	}
	return all
}

// Followed reports whether an option has an effect on the stand-in.
func Followed(name string) bool {
	o := new(Options)
	return slices.ContainsFunc(append(o.placementRows(), o.taskRows()...), func(r row) bool { return r.syntax.Name() == name })
}

// Ignored reports whether the stand-in accepts an option that it does not follow.
func Ignored(name string) bool {
	return slices.ContainsFunc(append(tuningRows(), idleRows()...), func(r row) bool { return r.syntax.Name() == name })
}

func (o *Options) placementRows() []row {
	return []row{
		{"ntasks,n=", "SLURM_NPROCS SLURM_NTASKS", number(&o.Tasks, 1)},
		{"nodes,N=", "SLURM_NNODES SLURM_JOB_NUM_NODES", o.setNodes},
		{"tres-per-task=", "SLURM_TRES_PER_TASK", o.setTaskResources},
		{"cpus-per-task,c=", "SLURM_CPUS_PER_TASK SRUN_CPUS_PER_TASK", number(&o.CPUsPerTask, 1)},
		{"ntasks-per-node=", "SLURM_NTASKS_PER_NODE", number(&o.TasksPerNode, 1)},
		{"tasks-per-node=", "", number(&o.TasksPerNode, 1)},
		{"ntasks-per-core=", "SLURM_NTASKS_PER_CORE", number(&o.TasksPerCore, 1)},
		{"nodelist,w=", "", hosts(&o.NodeList)},
		{"nodefile,F=", "", hostsInFile(&o.NodeList)},
		{"exclude,x=", "", hosts(&o.Exclude)},
		{"relative,r=", "", number(&o.Relative, 0)},
		{"distribution,m=", "SLURM_DISTRIBUTION", o.Distribution.set},
		{"overcommit,O", "SLURM_OVERCOMMIT", flag(&o.Overcommit)},
		{"overlap", "SLURM_OVERLAP", flag(&o.Overlap)},
		{"external-launcher", "", o.setExternalLauncher},
		{"exact", "SLURM_EXACT", flag(&o.Exact)},
		{"exclusive?", "SLURM_EXCLUSIVE", o.setExclusive},
		{"whole", "SLURM_WHOLE", flag(&o.whole)},
		{"immediate,I?", "SLURM_IMMEDIATE", orElse("1", seconds(&o.Immediate))},
		{"mem=", "SLURM_MEM_PER_NODE", memory(&o.MemPerNodeMB, &o.MemPerCPUMB)},
		{"mem-per-cpu=", "SLURM_MEM_PER_CPU", memory(&o.MemPerCPUMB, &o.MemPerNodeMB)},
		{"cpu-bind=", "SLURM_CPU_BIND", o.Binding.set},
		{"cpu_bind=", "", o.Binding.set},
		{"hint=", "SLURM_HINT", choice(&o.Hint, "compute_bound", "memory_bound", "multithread", "nomultithread")},
		{"threads-per-core=", "SLURM_THREADS_PER_CORE", number(&o.ThreadsPerCore, 1)},
		{"jobid=", "", text(&o.jobID)},
	}
}

func (o *Options) taskRows() []row {
	return []row{
		{"job-name,J=", "", text(&o.Name)},
		{"chdir,D=", "SLURM_REMOTE_CWD SLURM_WORKING_DIR", text(&o.Dir)},
		{"export=", "SLURM_EXPORT_ENV SRUN_EXPORT_ENV", text(&o.Export)},
		{"preserve-env,E", "", flag(&o.PreserveEnv)},
		{"propagate?", "", orElse("ALL", o.setPropagate)},
		{"mpi=", "SLURM_MPI_TYPE", text(&o.MPI)},
		{"multi-prog", "SLURM_SRUN_MULTI", flag(&o.MultiProg)},
		{"bcast?", "SLURM_BCAST", text(&o.Broadcast)},
		{"prolog=", "SLURM_PROLOG", script(&o.Prolog)},
		{"epilog=", "SLURM_EPILOG", script(&o.Epilog)},
		{"task-prolog=", "SLURM_TASK_PROLOG", script(&o.TaskProlog)},
		{"task-epilog=", "SLURM_TASK_EPILOG", script(&o.TaskEpilog)},
		{"input,i=", "SLURM_STDINMODE SRUN_INPUT", text(&o.Input)},
		{"output,o=", "SLURM_STDOUTMODE SRUN_OUTPUT", text(&o.Output)},
		{"error,e=", "SLURM_STDERRMODE SRUN_ERROR", text(&o.Error)},
		{"open-mode=", "SLURM_OPEN_MODE", o.setOpenMode},
		{"label,l", "SLURM_LABELIO", flag(&o.Label)},
		{"unbuffered,u", "SLURM_UNBUFFEREDIO", flag(&o.Unbuffered)},
		{"quiet,Q", "", flag(&o.Quiet)},
		{"time,t=", "SLURM_TIMELIMIT", o.setTime},
		{"kill-on-bad-exit,K?", "SLURM_KILL_BAD_EXIT", o.setKillOnBadExit},
		{"wait,W=", "SLURM_WAIT", seconds(&o.Wait)},
		{"disable-status,X", "SLURM_DISABLE_STATUS", flag(&o.ForwardInterrupt)},
		{"quit-on-interrupt", "", flag(&o.QuitOnInterrupt)},
		{"ignore-signals=", "", o.setIgnoredSignals},
		{"help,h", "", flag(&o.Help)},
		{"usage", "", flag(&o.Help)},
		{"version,V", "", flag(&o.Version)},
	}
}

func refusedRows() []row {
	devices := refuseUnlessOff("GPUs and other devices cannot be checkpointed")
	return slices.Concat(
		[]row{
			{"gpus-per-task=", "SLURM_GPUS_PER_TASK", devices},
			{"ntasks-per-gpu=", "SLURM_NTASKS_PER_GPU", devices},
			{"gpu-bind=", "SLURM_GPU_BIND", devices},
			{"container=", "SRUN_CONTAINER", refuse(`start the container in the task, as in "srun apptainer exec"`)},
			{"send-libs?", "SLURM_SEND_LIBS", refuseUnlessOff("keep the libraries on a shared file system, or copy them with sbcast")},
		},
		rows(devices, "accel-bind= cpus-per-gpu= gpu-freq= gpus,G= gpus-per-node= gpus-per-socket= gres= mem-per-gpu= ntasks-per-tres= tres-bind="),
		rows(refuse(`start the container in the task, as in "srun apptainer exec"`), "container-id= container-type="),
		rows(refuse("a job that is resumed later has no terminal or display"), "pty? interactive x11?"),
		rows(refuse("steps run in the job of their script, as its owner"), "no-allocate,Z uid= gid= clusters,M= cluster= test-only"),
		rows(refuse("use --multi-prog in a job with one component"), "het-group= pack-group="),
		rows(refuse("choose the nodes with --nodelist"), "constraint,C="),
		rows(refuse(`start the step with "&"`), "async"),
		rows(refuse("have the task wait for its children"), "wait-for-children"),
		rows(refuse("let the program choose its ports"), "resv-ports?"),
		rows(refuse("debug in a separate run"), "debugger-test"),
	)
}

// errTuning marks an option that is not followed, but cannot change a result.
var errTuning = errors.New("has no effect under lampause")

func tuningRows() []row {
	return rows(func(string) error { return errTuning },
		`acctg-freq= cores-per-socket= cpu-freq= extra-node-info,B= mem-bind= mem_bind= mem-update= network= ntasks-per-socket=
		oom-kill-step? profile= slurmd-debug= sockets-per-node= verbose,v`)
}

// idleRows are the options that srun itself ignores inside an allocation, or that tune Slurm's own traffic.
func idleRows() []row {
	return rows(func(string) error { return nil },
		`account,A= bb= bbf= begin,b= cluster-constraint= comment= consolidate-segments contiguous core-spec,S= deadline= delay-boot=
		dependency,d= extra= gres-flags= hold,H licenses,L= mail-type= mail-user= mcs-label= mincpus= nice? no-kill,k? oversubscribe,s
		parsable partition,p= power= prefer= priority= qos,q= reboot reservation= resources= segment= signal= spread-job
		spread-segments stepmgr switches= thread-spec= time-min= tmp= use-min-nodes wckey=
		bcast-exclude= compress? msg-timeout= threads,T= treewidth=`)
}

func rows(set setter, syntaxes string) (all []row) {
	for s := range strings.FieldsSeq(syntaxes) {
		all = append(all, row{syntax: Syntax(s), set: set})
	}
	return all
}

func refuse(why string) setter {
	return func(string) error { return errors.New("not supported under lampause: " + why) }
}

// resourceError refuses something that tasks may not need, such as a GPU.
type resourceError struct{ error }

func refuseUnlessOff(why string) setter {
	return func(value string) error {
		for part := range strings.SplitSeq(strings.ToLower(value), ",") {
			if !slices.Contains([]string{"none", "no", "n", "0"}, part) && !strings.HasSuffix(part, ":0") {
				return resourceError{refuse(why)(value)}
			}
		}
		return nil
	}
}
