package main

import (
	"path"
	"slices"
	"strings"
)

// Patterns name a package and a test function, as path.Match reads them.

// always are the tests that every sample has, besides the quick tier. That has a node loss for each MPI.
var always = []string{
	// What releases have promised.
	"internal/check/compat *", "internal/check/e2e TestReleased*", "internal/check/e2e TestUpgradeInPlace", "lamd/pod TestFabricOutlivesAnUpgrade",
	"batch/internal/carry TestJobOfA*Release", "batch/internal/proctool TestImagesOfTheReleaseBefore",
	// The kernels of Red Hat.
	"internal/check/guests TestImitatedKernels",
	// Other writers.
	"internal/check/e2e TestSamePromises", "internal/check/e2e Test*RefusesChangedFiles", "batch/internal/carry TestScratchOfOthersStays",
	// Random faults, lam sbatch, and an eviction.
	"internal/check/e2e TestChaos", "internal/check/scripts TestScripts", "internal/check/schedulers TestHTCondor",
}

// alwaysWithRace are the packages whose quick tests every sample repeats with the race detector. Others take turns.
var alwaysWithRace = []string{"lamd", "lamd/pod", "membership", "scheduler", "mpirun", "journal", "batch/internal/carry", "batch/internal/streams"}

// concerns lists the tests of other packages that a change concerns, by the beginnings of its path.
var concerns = map[string][]string{
	"fabric/ packaging/libraries lamd/pod/fabric/ internal/host/companion/ internal/mpilib/ internal/rankenv/": {"internal/check/fabric *", "internal/check/e2e TestFabric*", "internal/check/e2e TestMPIResults*"},
	"web/":                  {"internal/check/e2e TestWebPage"},
	"bench/ cmd/lam-bench/": {"internal/check/e2e TestEvaluationOnHosts", "internal/check/e2e TestDemo"},
	"packaging/monitoring/": {"lamd/metrics *"},
	"packaging/rebuild internal/state/helper/": {"internal/check/e2e TestOldProgramIsBuiltAgain"},
	"README.md docs/ examples/":                {"internal/check/e2e TestManualExamples"},
	"docs/guide/cluster.md":                    {"internal/check/e2e TestManualExamplesOnHosts"},
	"docs/guide/":                              {"internal/check/schedulers TestBatchGuide"},
	"internal/doctor/ internal/trips/":         {"internal/check/schedulers TestDoctor*"},
	"docs/workflows.md":                        {"internal/check/workflows *"},
	"internal/unmapped/":                       {"journal/witness *", "internal/check/e2e TestEveryday*"},
	"include/":                                 {"process/wishes *", "internal/check/e2e TestRanksThatTakePart"},
	"internal/state/container/":                {"internal/check/e2e Test*Contain*"},

	"pause/ migrate/ process/ image/ internal/proc/ internal/state/ internal/kernel/ internal/stream/ internal/engine/ internal/pid1/": {
		"pause *", "migrate *", "batch/internal/proctool *",
	},
	"journal/ internal/aside/ internal/sigtrace/ internal/engine/undo/": {
		"journal *", "journal/witness *", "internal/check/e2e TestSamePromisesAtOtherSites", "internal/check/cpython *", "internal/check/e2e Test*File*", "batch/internal/carry Test*Killed*",
		"internal/check/e2e TestLateStepsRollBack",
	},
	"batch/ internal/cmdline/": {
		"batch/internal/carry *", "batch/internal/script *", "batch/internal/slurm *", "internal/check/schedulers *", "internal/check/workflows *",
	},
	"lamd/ scheduler/ membership/ mpirun/ pmi/ internal/remote/ internal/mpilib/ internal/rankenv/": {"internal/check/e2e *"},
}

func (u unit) required() bool {
	if u.race {
		return slices.Contains(alwaysWithRace, u.dir)
	}
	firstRun := u.label == u.dir
	return firstRun && (u.test == quickTests || u.matches(always))
}

func (u unit) matches(patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, u.dir+" "+u.test) // a test has checked the patterns
		return ok
	})
}

func within(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }

// How much a change concerns a test.
const (
	unrelated = iota
	related
	samePackage
)

// concern rates how much the changed files concern u.
func (u unit) concern(changed []string) int {
	if len(changed) == 0 {
		return unrelated
	}
	if slices.ContainsFunc(changed, func(file string) bool { return path.Dir(file) == u.dir || within(file, u.dir+"/testdata") }) {
		return samePackage
	}
	prefixes := []string{u.dir + "/"}
	for paths, patterns := range concerns {
		if u.matches(patterns) {
			prefixes = append(prefixes, strings.Fields(paths)...)
		}
	}
	for _, prefix := range prefixes {
		if slices.ContainsFunc(changed, func(file string) bool { return strings.HasPrefix(file, prefix) }) {
			return related
		}
	}
	return unrelated
}
