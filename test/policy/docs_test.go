package policy

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
)

// TestEveryCommandHasItsPage builds the commands and compares what their --help
// says with docs/commands: a page for each, and every option on it.
func TestEveryCommandHasItsPage(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	dir := t.TempDir()
	if err := progtest.Programs(ctx, "../..", dir); err != nil {
		t.Fatal(err)
	}
	help := func(words ...string) string {
		t.Helper()
		cmd := exec.CommandContext(ctx, filepath.Join(dir, words[0]), append(words[1:], "--help")...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s --help: %v", strings.Join(words, " "), err)
		}
		return string(out)
	}
	pages := map[string]string{"mpirun": help("mpirun"), "lamd": ""}
	for _, word := range subcommands(help("lam")) {
		pages["lam-"+word] = help("lam", word)
		for _, sub := range subcommands(pages["lam-"+word]) {
			pages["lam-"+word] += help("lam", word, sub)
		}
	}
	if len(pages) < 15 {
		t.Fatalf("only %d commands found: has the form of --help changed?", len(pages))
	}
	for name, text := range pages {
		page, err := os.ReadFile(filepath.Join("../../docs/commands", name+".md"))
		if err != nil {
			t.Errorf("%s has no page: %v", strings.Replace(name, "-", " ", 1), err)
			continue
		}
		if name == "lam-run" {
			continue // its page refers to mpirun's
		}
		for _, o := range options(text) {
			if !regexp.MustCompile(`(^|[^-\w])` + regexp.QuoteMeta(o) + `\b`).Match(page) {
				t.Errorf("docs/commands/%s.md does not mention %s", name, o)
			}
		}
	}
}

// subcommands reads the list of commands of a help text.
func subcommands(help string) []string {
	var out []string
	for _, list := range regexp.MustCompile(`(?m)^.*Commands.*:\n((?:  .*\n)+)`).FindAllStringSubmatch(help, -1) {
		for line := range strings.Lines(list[1]) {
			if name := strings.Fields(line)[0]; name != "help" {
				out = append(out, name)
			}
		}
	}
	return out
}

// options lists the long options of a help text, and the short ones that stand
// first on their line, but those that all commands have.
func options(help string) []string {
	var out []string
	seen := map[string]bool{"--help": true, "-h": true, "-help": true, "-o": true}
	global := false
	for line := range strings.Lines(help) {
		if strings.HasPrefix(line, "Global Flags:") || strings.HasPrefix(line, "Available Commands:") {
			global = true
		} else if line != "" && line[0] != ' ' && line[0] != '\n' {
			global = false
		}
		text := strings.TrimSpace(line)
		if global || !strings.HasPrefix(line, "  ") || !strings.HasPrefix(text, "-") {
			continue
		}
		for _, w := range strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == ',' || r == '=' }) {
			if !strings.HasPrefix(w, "-") {
				break
			}
			if !seen[w] {
				seen[w] = true
				out = append(out, w)
			}
		}
	}
	return out
}
