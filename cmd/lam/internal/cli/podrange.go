package cli

import (
	"fmt"

	"github.com/lampause/lampause/job"
)

// podRange returns the addresses for pods that the option or else the setting names; empty for the default.
func (a *App) podRange(option string) (job.PodRange, error) {
	r, name, exit := job.PodRange(option), "--pod-range", job.ExitUsage
	if r == "" {
		r, name, exit = job.PodRange(a.Env.Get("LAM_POD_RANGE")), "LAM_POD_RANGE", job.ExitConfig
	}
	if err := r.Validate(); err != nil {
		return "", WithExit(exit, fmt.Errorf("%s: %w", name, err))
	}
	return r, nil
}

// podRangeArgs returns the arguments that give daemons the range.
func podRangeArgs(r job.PodRange) []string {
	if r == "" {
		return nil
	}
	return []string{"--pod-range", string(r)}
}
