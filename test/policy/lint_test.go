package policy

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// CI lints new lines, but not those that a split has moved to another file. The linter here is a
// script that objects to every call of os.Chdir.
func TestMovedCodeIsNotLinted(t *testing.T) {
	tier.Cluster(t) // needs git
	const script = `
		git init -q . && git config user.name test && git config user.email test@localhost
		moved() { printf 'func enterTheWorkingDirectory(directoryOfTheJob string) {\n\tos.Chdir(directoryOfTheJob)\n}\n'; }
		{ echo package p; moved; } >old.go
		git add . && git commit -qm release && git tag base
		echo package p >old.go
		{ echo package p; moved; echo 'func committed() { os.Chdir("a") }'; } >split.go
		git add . && git commit -qm split
		echo 'func edited() { os.Chdir("b") }' >>old.go
		echo 'func untracked() { os.Chdir("c") }' >new_test.go
		echo 'until [ "$1" = --output.text.path ]; do shift; done; grep -no Chdir *.go >"$2"' >linter
		"$0" base sh linter || echo "status $?"`
	lintNew, err := filepath.Abs("../../.ci/lint-new")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "env", "GIT_CONFIG_GLOBAL=/dev/null", "sh", "-ec", script, lintNew)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if want := "new_test.go:1:Chdir\nold.go:2:Chdir\nsplit.go:5:Chdir\nstatus 1\n"; err != nil || string(out) != want {
		t.Errorf("%v:\n%s\nwant:\n%s", err, out, want)
	}
}
