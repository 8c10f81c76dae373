package commands

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/system/slurm"
)

// scriptFlag gives lam in a step one variable of the batch script. With --export=NONE the step has
// none of them, and its program must not get them.
const scriptFlag = "lam-script-env"

// scriptSettings returns the flags that give lam in a step the script's settings.
func (r *runner) scriptSettings() (flags []string) {
	keys := slurm.ScriptVariables()
	var common pflag.FlagSet
	new(options).common(&common)
	common.VisitAll(func(f *pflag.Flag) { keys = append(keys, presetKey(f)) })
	for _, key := range keys {
		if value := r.Env.Get(key); value != "" {
			flags = append(flags, "--"+scriptFlag+"="+key+"="+value)
		}
	}
	return append(flags, "--"+scriptFlag+"="+catalog.IndexOf(r.Env.Get).Variable())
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
