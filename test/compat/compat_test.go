package compat

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/tools/txtar"

	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

const (
	root     = "../.."
	listPath = "testdata/incompatible.txt"

	staleEntry = "stale entry in the list"
)

// incompatible returns what the users of old lose in now, by check.
func incompatible(old, now *surface) map[string][]string {
	return map[string][]string{
		"commands": old.commands.missingIn(now.commands),
		"routes":   old.routes.missingIn(now.routes),
		"json":     jsonChanges(old.documents, now.documents),
		"events":   old.events.missingIn(now.events),
	}
}

func TestReleasesKeepWorking(t *testing.T) {
	tier.Cluster(t)
	now, found, compared := load(t, root), map[string][]string{}, 0
	for _, commit := range release.All() {
		t.Run(string(commit), func(t *testing.T) {
			old := load(t, commit.Source(t))
			if commit == release.First {
				requireSamples(t, old)
			} else {
				requireSamples(t, old, "lam srun --lam-spares VALUE", "lam srun --lam-quiet", "web GET /v1/events", "lam Spares object")
			}
			for check, lines := range incompatible(old, now) {
				found[check] = append(found[check], lines...)
			}
			compared++
		})
	}
	for _, problem := range slices.Compact(unexplained(found, readList(t, listPath))) {
		if compared == len(release.All()) || !strings.Contains(problem, staleEntry) {
			t.Error(problem)
		}
	}
}

// requireSamples fails if a check overlooks a part of a release, where it would accept any change.
func requireSamples(t *testing.T, s *surface, more ...string) {
	t.Helper()
	all := slices.Concat(slices.Collect(maps.Values(incompatible(s, &surface{})))...)
	listedJob := "Job"
	if slices.ContainsFunc(s.documents, func(d document) bool { return d.name == "[]listedJob" }) {
		listedJob = "listedJob" // its name since 0.5
	}
	for _, want := range append(more,
		"lam proc restart --report-fd VALUE", "lamd podinit", "lamd run --spare", "mpirun -genv VALUE VALUE",
		"socket GET /v1/jobs/{}", "socket POST /v1/fence", "local POST /v1/halt",
		"api JobDetail.state string", "api Error.exit integer", "lam []"+listedJob+"[].job integer",
		"name node.dead", "field exit_code integer", "field seq integer",
	) {
		if !slices.Contains(all, want) {
			t.Errorf("the checks did not find %q in the release", want)
		}
	}
}

// unexplained returns the changes that are not listed, and the entries that are no changes.
func unexplained(found, listed map[string][]string) (problems []string) {
	only := func(a, b map[string][]string, problem string) {
		for check, lines := range a {
			for _, line := range lines {
				if !slices.Contains(b[check], line) {
					problems = append(problems, check+": "+problem+": "+line)
				}
			}
		}
	}
	only(found, listed, "no longer as released")
	only(listed, found, staleEntry)
	slices.Sort(problems)
	return problems
}

// readList reads a section for each check, in which each paragraph is a reason and its entries.
func readList(t *testing.T, path string) map[string][]string {
	t.Helper()
	list := map[string][]string{}
	for _, section := range txtar.Parse([]byte(read(t, path))).Files {
		for paragraph := range strings.SplitSeq(strings.TrimSpace(string(section.Data)), "\n\n") {
			if !strings.HasPrefix(paragraph, "# ") {
				t.Errorf("%s: no reason for %s", path, paragraph)
			}
			for line := range strings.SplitSeq(paragraph, "\n") {
				if !strings.HasPrefix(line, "# ") {
					list[section.Name] = append(list[section.Name], line)
				}
			}
		}
	}
	return list
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestUnexplained(t *testing.T) {
	got := unexplained(map[string][]string{"events": {"a", "b"}}, map[string][]string{"events": {"b"}, "json": {"a"}})
	want := []string{"events: no longer as released: a", "json: stale entry in the list: a"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
