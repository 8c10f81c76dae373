package compat

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// TestIncludeKeepsItsNames compares with the releases after the first, which had no include/.
func TestIncludeKeepsItsNames(t *testing.T) {
	tier.Cluster(t)
	for _, commit := range release.Since(release.Second) {
		dir := commit.Source(t)
		for name, changes := range includeChecks() {
			if lost := changes(t, read(t, dir+"/include/"+name), read(t, root+"/include/"+name)); lost != "" {
				t.Errorf("%s: no longer as in %s: %s", name, commit, lost)
			}
		}
	}
}

func includeChecks() map[string]func(t *testing.T, old, now string) string {
	return map[string]func(*testing.T, string, string) string{"lampause.h": headerChanges, "lampause.py": pythonChanges}
}

// headerChanges has the compiler compare the type or value of each public name, and returns its errors.
func headerChanges(t *testing.T, old, now string) string {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("no gcc")
	}
	renamed := strings.NewReplacer("lampause_", "released_", "LAMPAUSE_", "RELEASED_").Replace
	code := regexp.MustCompile(`//.*|LAMPAUSE_H\b`).ReplaceAllString(old, "")
	assertions := set{}
	// Private names end with an underscore.
	for _, name := range regexp.MustCompile(`\b(enum )?(lampause|LAMPAUSE)_\w*[a-zA-Z0-9]\b`).FindAllString(code, -1) {
		same := "__builtin_types_compatible_p(__typeof__(%s), __typeof__(%s))"
		if strings.HasPrefix(name, "enum ") {
			same = "sizeof(%s) == sizeof(%s)"
		} else if name == strings.ToUpper(name) {
			same = "%s == %s"
		}
		assertions[fmt.Sprintf("_Static_assert("+same+", %q);\n", name, renamed(name), name+" changed")] = true
	}
	cmd := exec.CommandContext(t.Context(), "gcc", "-w", "-fsyntax-only", "-xc", "-")
	cmd.Stdin = strings.NewReader(now + renamed(old) + strings.Join(assertions.missingIn(nil), ""))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Sprintf("gcc: %v\n%s", err, out)
	}
	return ""
}

func pythonChanges(_ *testing.T, old, now string) string {
	return strings.Join(pythonNames(old).missingIn(pythonNames(now)), "; ")
}

// pythonNames returns the public constants with their values, the classes, the members of __all__,
// and each function with every list of parameters that it can be called with.
func pythonNames(source string) set {
	names := set{}
	for _, m := range regexp.MustCompile(`(?m)^([A-Z]\w* = \S+|class [a-zA-Z]\w*)`).FindAllString(source, -1) {
		names[m] = true
	}
	all := regexp.MustCompile(`(?m)^__all__ = \[[^\]]*`).FindString(source)
	for _, name := range regexp.MustCompile(`\b[a-zA-Z]\w*`).FindAllString(all, -1) {
		names[name+" in __all__"] = true
	}
	for _, m := range regexp.MustCompile(`(?m)^def ([a-zA-Z]\w*)\(([^)]*)\)`).FindAllStringSubmatch(source, -1) {
		params := strings.Fields(strings.ReplaceAll(m[2], ",", " "))
		for n := len(params); n >= 0 && (n == len(params) || strings.ContainsAny(params[n], "=*")); n-- {
			names[m[1]+"("+strings.Join(params[:n], ", ")+")"] = true
		}
	}
	return names
}

func TestIncludeChecksCatchBreaks(t *testing.T) {
	for _, c := range []struct{ file, from, to, want string }{
		{"lampause.h", "lampause_wake_", "lampause_notify_", ""},
		{"lampause.h", "lampause_keep", "lampause_retain", "lampause_keep"},
		{"lampause.h", "enum lampause_event", "enum lampause_phase", "lampause_event"},
		{"lampause.h", "BEFORE = 1", "BEFORE = 2", "LAMPAUSE_RESTART changed"},
		{"lampause.h", "lampause_drop(void *start, size_t", "lampause_drop(void *start, int", "lampause_drop changed"},
		{"lampause.py", "def checkpoint()", "def checkpoint(wait=False)", ""},
		{"lampause.py", "def checkpoint()", "def checkpoint(wait)", "checkpoint()"},
		{"lampause.py", "RESTART = 4", "RESTART = 5", "RESTART = 4"},
		{"lampause.py", "class section", "class _section", "class section"},
		{"lampause.py", `"drop", `, "", "drop in __all__"},
	} {
		old := read(t, root+"/include/"+c.file)
		if !strings.Contains(old, c.from) {
			t.Fatalf("%s does not contain %q", c.file, c.from)
		}
		got := includeChecks()[c.file](t, old, strings.ReplaceAll(old, c.from, c.to))
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s with %q for %q: got %q, want %q", c.file, c.to, c.from, got, c.want)
		}
	}
}
