package kernel

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the table in docs/kernels.md")

func TestManualHasTheTable(t *testing.T) {
	const page, begin, end = "../../docs/kernels.md", "-update -->\n", "<!-- end -->"
	table := begin + "| feature | since | without it |\n|---|---|---|\n"
	for _, row := range Features() {
		table += fmt.Sprintf("| `%s`: %s | %s | %s |\n", row.Name, row.What, row.Since, row.Without)
	}
	for _, p := range Presets() {
		var names []string
		for _, f := range p.backports {
			names = append(names, "`"+string(f)+"`")
		}
		if len(names) > 0 {
			table += fmt.Sprintf("\n%s has Linux %s, with backports of %s.\n", p.Title, p.version, strings.Join(names, ", "))
		}
	}
	table += end
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	old := regexp.MustCompile(begin + `(?s:.*?)` + end)
	if *update {
		if err := os.WriteFile(page, old.ReplaceAllLiteral(text, []byte(table)), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(old.Find(text)) != table {
		t.Error("docs/kernels.md is out of date: go test ./internal/kernel -run Manual -update")
	}
}
