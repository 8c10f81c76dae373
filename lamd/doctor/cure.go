package doctor

import (
	"slices"
	"strings"
)

// The names of the verdicts.
const (
	OneNode      = "one node"
	SeveralNodes = "several nodes"
	Files        = "files"
	Incremental  = "incremental"
)

// Cure returns the cures of the checks that explain why a verdict is bad, "" if none does.
func Cure(checks []Result, verdict string) string {
	var cures []string
	for _, r := range checks {
		if r.Cure != "" && explains(r, verdict) && !slices.Contains(cures, r.Cure) {
			cures = append(cures, r.Cure)
		}
	}
	return strings.Join(cures, "; ")
}

func explains(r Result, verdict string) bool {
	switch r.Check {
	case checkJournal:
		return verdict == Files
	case checkKernel, checkUserns, checkPIDns, checkMountns, checkIPCns, checkJob, checkMounts, checkTrace, checkPIDs, checkUnix:
		return verdict == OneNode || verdict == SeveralNodes
	}
	return verdict == SeveralNodes && r.Status == Missing
}
