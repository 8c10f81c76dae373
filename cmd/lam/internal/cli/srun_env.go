package cli

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
)

// scriptFlag gives lam in a step one variable of the batch script. With --export=NONE the step has
// none of them, and its program must not get them.
const scriptFlag = "lam-script-env"

// scriptSettings returns the flags that give lam in a step the script's settings.
func (a *App) scriptSettings() (flags []string) {
	keys := batch.ScriptVariables()
	var common pflag.FlagSet
	new(batchOptions).common(&common)
	common.VisitAll(func(f *pflag.Flag) { keys = append(keys, presetKey(f)) })
	for _, key := range keys {
		if value := a.Env.Get(key); value != "" {
			flags = append(flags, "--"+scriptFlag+"="+key+"="+value)
		}
	}
	return flags
}

// withSettings returns getenv, overruled by settings of the form NAME=VALUE.
func withSettings(getenv func(string) string, settings []string) func(string) string {
	return func(key string) string {
		for _, s := range settings {
			if value, ok := strings.CutPrefix(s, key+"="); ok {
				return value
			}
		}
		return getenv(key)
	}
}

// perTaskVariables tell srun the CPUs of one rank. They do not apply to a step whose only task starts all
// ranks of its node. sbatch --cpus-per-task sets SLURM_TRES_PER_TASK since Slurm 23.11.
func perTaskVariables() []string {
	return []string{"SLURM_CPUS_PER_TASK", "SRUN_CPUS_PER_TASK", "SLURM_TRES_PER_TASK", "SLURM_CPUS_PER_GPU"}
}

// exactVariables have srun give a step less than all that the job has on a node: each implies --exact.
func exactVariables() []string {
	return append(perTaskVariables(), "SLURM_EXACT", "SLURM_EXCLUSIVE", "SLURM_THREADS_PER_CORE", "SLURM_HINT")
}

// without is the start of a command line that runs the rest without some variables.
func without(variables []string) []string {
	line := []string{"env"}
	for _, name := range variables {
		line = append(line, "-u", name)
	}
	return line
}
