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
	const page, head = "../../docs/kernels.md", "| feature | name | since | missing in | without it |\n"
	table := head + "|---|---|---|---|---|\n"
	for _, row := range Features() {
		var missing []string
		for _, p := range Presets() {
			if p.Lacks(row.Name) {
				missing = append(missing, p.Title)
			}
		}
		if len(missing) == len(presets) {
			missing = []string{"all of them"}
		}
		table += fmt.Sprintf("| %s | `%s` | %s | %s | %s |\n", row.What, row.Name, row.Since, strings.Join(missing, ", "), row.Without)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	old := regexp.MustCompile(regexp.QuoteMeta(head) + `(\|.*\n)*`)
	if *update {
		if err := os.WriteFile(page, old.ReplaceAllLiteral(text, []byte(table)), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(old.Find(text)) != table {
		t.Error("docs/kernels.md is out of date: go test ./internal/kernel -run Manual -update")
	}
}
