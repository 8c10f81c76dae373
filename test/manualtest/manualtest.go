// Package manualtest checks the examples on a page of the manual. Its blocks marked "sh" run as one script.
// That has to print the lines of the blocks marked "output" in their order, where "..." stands for any text.
// Columns may have other widths.
package manualtest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Page is the examples of one page.
type Page struct {
	Script string // for bash -e
	Output string
}

// Read reads a page, which must have blocks of both kinds.
func Read(t testing.TB, path string) Page {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return Page{Script: "exec 2>&1\n" + blocks(t, text, "sh"), Output: blocks(t, text, "output")}
}

func blocks(t testing.TB, page []byte, kind string) string {
	t.Helper()
	var text []byte
	for _, m := range regexp.MustCompile("(?ms)^```"+kind+"\n(.*?)^```$").FindAllSubmatch(page, -1) {
		text = append(text, m[1]...)
	}
	if len(text) == 0 {
		t.Fatalf("the page has no block marked %q", kind)
	}
	return string(text)
}

// Pause is time that a reader lets pass, where the page says "once the job runs" or the like.
type Pause struct {
	Before string // the beginning of a line of the script
	Until  string // a shell command, which is repeated until it succeeds; its output is dropped
}

// Paused returns the page with pauses, which are in the order of the script.
func (p Page) Paused(t testing.TB, pauses ...Pause) Page {
	t.Helper()
	var script strings.Builder
	rest := p.Script
	for _, pause := range pauses {
		at := strings.Index(rest, "\n"+pause.Before) + 1
		if at == 0 {
			t.Fatalf("no further line of the page begins with %q", pause.Before)
		}
		script.WriteString(rest[:at] + "until { " + pause.Until + "; } >/dev/null 2>&1; do sleep 0.5; done\n")
		rest = rest[at:]
	}
	p.Script = script.String() + rest
	return p
}

// Check fails the test unless the script has printed what the page shows.
func (p Page) Check(t testing.TB, out string) {
	t.Helper()
	t.Logf("the examples printed:\n%s", out)
	gap, rest := regexp.MustCompile(`  +`), out
	for line := range strings.Lines(p.Output) {
		pattern := gap.ReplaceAllString(strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, ".*"), " +")
		at := regexp.MustCompile("(?m)^" + pattern).FindStringIndex(rest)
		if at == nil {
			t.Errorf("this line of the page is not in the output, or not in its place:\n%s", line)
			return
		}
		rest = rest[at[1]:]
	}
}
