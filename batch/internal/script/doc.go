// Package script makes a whole batch script one protected program.
//
// Submission hands sbatch the script with another first line, so that Slurm starts "lam protect". In the job,
// Script.Install stores the text at a path that is the same in every run, and prepares stand-ins, which are
// mounted over Slurm's commands and ssh in the script's namespaces. Start and StandIn run in there. Package
// carry takes the checkpoints and requeues the job. The same holds for the commands of other batch systems.
package script

// The commands of lam that files and processes of this package name.
const (
	ProtectCommand = "protect"
	StartCommand   = "script-start"
	StandInCommand = "script-stand-in"
)

// Variables of a protected script.
const (
	insideVariable = "LAM_SCRIPT"
	jobVariable    = "LAM_SCRIPT_JOB"     // see otherJob
	dirVariable    = "LAM_SCRIPT_DIR"     // what Install has filled
	changeVariable = "LAM_SCRIPT_CHANGES" // what lampause has changed in the environment
	plainVariable  = "LAM_SCRIPT_PID"     // of a script that is past lam protect, also where nothing can be protected
)

// Inside reports whether this process is part of a protected script, and not of another job that has inherited
// its variables, as by qsub -V.
func Inside(getenv func(string) string) bool {
	job := otherJob(getenv)
	return getenv(insideVariable) == "1" && (job == "" || job == getenv(jobVariable))
}

// otherJob identifies a job of a batch system whose submissions no stand-in sees; "" for none.
func otherJob(getenv func(string) string) string {
	if getenv("SLURM_JOB_ID") != "" { // scripts set PBS_JOBID for old programs
		return ""
	}
	return getenv("PBS_JOBID") + getenv("SGE_JOB_SPOOL_DIR") + getenv("_CONDOR_JOB_AD")
}
