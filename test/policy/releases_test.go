package policy

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// releaseNumbers reads the table of releases in the manual.
func releaseNumbers(t *testing.T) map[release.Commit]string {
	t.Helper()
	numbers := map[release.Commit]string{}
	row := regexp.MustCompile(`(?m)^\| (\d+\.\d+) \| ([0-9a-f]{7,}) \| \d{4}-\d\d-\d\d \|$`)
	for _, m := range row.FindAllStringSubmatch(markdownPages(t)["docs/compatibility.md"], -1) {
		numbers[release.Commit(m[2])] = m[1]
	}
	if len(numbers) != len(release.All()) {
		t.Fatalf("docs/compatibility.md lists the releases %v, and the tests know %v", numbers, release.All())
	}
	return numbers
}

// TestReleasesHaveNumbers: the table and the changelog agree on the number of each release.
func TestReleasesHaveNumbers(t *testing.T) {
	numbers := releaseNumbers(t)
	sections := strings.Split(markdownPages(t)["CHANGELOG.md"], "\n")
	for _, commit := range release.All() {
		number := numbers[commit]
		if !slices.Contains(sections, "## "+number) {
			t.Errorf("CHANGELOG.md has no section for %s, which is release %q", commit, number)
		}
	}
}

// TestVersionNamesTheRelease: lam version follows the changelog.
func TestVersionNamesTheRelease(t *testing.T) {
	changelog := markdownPages(t)["CHANGELOG.md"]
	latest := regexp.MustCompile(`(?m)^## (\d+\.\d+)$`).FindStringSubmatch(changelog)
	if latest == nil {
		t.Fatal("CHANGELOG.md has no section for a release")
	}
	want := latest[1]
	if strings.Contains(changelog, "\n## Unreleased\n") {
		want += "+"
	}
	if version.Release != want {
		t.Errorf("version.Release is %q; by CHANGELOG.md it is %q", version.Release, want)
	}
}

// TestRebuildTakesNumbersAndCommits runs it in a checkout without history, where it says what it has looked for.
func TestRebuildTakesNumbersAndCommits(t *testing.T) {
	tier.Cluster(t) // needs git
	rebuild, err := filepath.Abs("../../packaging/rebuild")
	if err != nil {
		t.Fatal(err)
	}
	numbers := releaseNumbers(t)
	wants := map[string]string{"": "release 0.3", "0123abcd": "commit 0123abcd"}
	for commit, number := range numbers {
		wants[number] = "release " + number + " (commit " + string(commit) + ")"
		wants[string(commit)] = "commit " + string(commit)
	}
	for argument, want := range wants {
		cmd := exec.CommandContext(t.Context(), "env", "GIT_CONFIG_GLOBAL=/dev/null", "sh", "-ec",
			`git init -q . && exec "$0" lam 0123456789abcdef $1`, rebuild, argument)
		cmd.Dir = t.TempDir()
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "this checkout lacks "+want) {
			t.Errorf("with %q: %v:\n%s\nwant a failure that names %s", argument, err, out, want)
		}
	}
}
