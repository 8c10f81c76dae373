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
	"test/compat *", "test/e2e TestReleased*", "test/e2e TestUpgradeInPlace", "lamd/pod TestFabricOutlivesAnUpgrade",
	"batch/internal/carry TestJobOfA*Release", "batch/internal/proctool TestImagesOfTheReleaseBefore",
	// The kernels of Red Hat.
	"test/guests TestImitatedKernels",
	// Other writers.
	"test/e2e TestSamePromises", "test/e2e Test*RefusesChangedFiles", "batch/internal/carry TestScratchOfOthersStays",
	// Random faults, lam sbatch, and an eviction.
	"test/e2e TestChaos", "test/scripts TestScripts", "test/schedulers TestHTCondor",
}

// alwaysWithRace are the packages whose quick tests every sample repeats with the race detector. Others take turns.
var alwaysWithRace = []string{"lamd", "lamd/pod", "membership", "scheduler", "mpirun", "journal", "batch/internal/carry", "batch/internal/streams"}

// concerns lists the tests of other packages that a change concerns, by the beginnings of its path.
var concerns = map[string][]string{
	"fabric/ packaging/libraries lamd/pod/fabric/ mpi/companion/ mpi/mpilib/ mpi/rankenv/": {"test/fabric *", "test/e2e TestFabric*", "test/e2e TestMPIResults*"},
	"cli/web/":                              {"test/e2e TestWebPage"},
	"bench/ cmd/lam-bench/":                 {"test/e2e TestEvaluationOnHosts", "test/e2e TestDemo"},
	"packaging/monitoring/":                 {"lamd/node/metrics *"},
	"packaging/rebuild process/helper/":     {"test/e2e TestOldProgramIsBuiltAgain"},
	"README.md docs/ examples/":             {"test/e2e TestManualExamples"},
	"docs/guide/cluster.md":                 {"test/e2e TestManualExamplesOnHosts"},
	"docs/guide/":                           {"test/schedulers TestBatchGuide"},
	"lamd/doctor/ cli/selftest/ mpi/trips/": {"test/schedulers TestDoctor*"},
	"docs/workflows.md":                     {"test/workflows *"},
	"internal/files/unmapped/":              {"journal/witness *", "test/e2e TestEveryday*"},
	"include/":                              {"process/wishes *", "test/e2e TestRanksThatTakePart"},
	"process/container/":                    {"test/e2e Test*Contain*"},

	"pause/ migrate/ process/ image/ internal/kernel/ engine/": {
		"pause *", "migrate *", "batch/internal/proctool *",
	},
	"journal/ internal/files/aside/ intercept/sigtrace/ engine/undo/": {
		"journal *", "journal/witness *", "test/e2e TestSamePromisesAtOtherSites", "test/cpython *", "test/e2e Test*File*", "batch/internal/carry Test*Killed*",
		"test/e2e TestLateStepsRollBack", "test/results *",
	},
	"intercept/": {"test/handlers *", "test/results *"},
	"batch/ cli/cmdline/": {
		"batch/internal/carry *", "batch/internal/script *", "batch/internal/slurmjob *", "test/schedulers *", "test/workflows *",
	},
	"lamd/ scheduler/ membership/ mpirun/ mpi/": {"test/e2e *"},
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
