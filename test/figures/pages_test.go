package figures

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
	"text/template"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/bench/report"
	"github.com/lampause/lampause/bench/scale"
	"github.com/lampause/lampause/bench/story"
)

var update = flag.Bool("update", false, "write the tables of the pages anew") //nolint:gochecknoglobals // a test flag

const (
	top     = "../../"
	command = "go test ./test/figures -update"
)

// data is what the templates get. They read the results of ./run bench by the function row.
type data struct {
	NAS   eval.Result
	Story story.Story
	Scale struct{ Simulated []scale.Result }
}

func tables(t *testing.T) (*template.Template, data) {
	t.Helper()
	var d data
	r := results{dir: os.DirFS(top + "docs/evaluation")}
	for name, into := range map[string]any{"full/result": &d.NAS, "story": &d.Story, "scale": &d.Scale} {
		if err := r.read(name, into); err != nil {
			t.Fatal(err)
		}
	}
	if r.machine = d.NAS.Machine; r.machine.Busy() || d.NAS.Rounds < leastRuns || d.NAS.Stopped != "" {
		t.Fatalf("the evaluation has %d rounds on %v; want %d whole ones on a quiet machine", d.NAS.Rounds, r.machine, leastRuns)
	}
	all, err := template.New("").Option("missingkey=error").Funcs(template.FuncMap{
		"row": r.row, "apart": r.apart, "figure": figure, "long": long, "target": target, "ranged": ranged, "number": report.Number,
		"summarize": bench.Summarize, "ratios": bench.Ratios,
		"list": func(items ...any) []any { return items },
		"mb":   func(bytes int) string { return report.Number(float64(bytes) / 1e6) },
	}).ParseFiles("testdata/tables.tmpl")
	if err != nil {
		t.Fatal(err)
	}
	return all, d
}

func TestTablesFollowResults(t *testing.T) {
	all, d := tables(t)
	marked := regexp.MustCompile(`(?s)<!-- begin (\w+): .*?<!-- end -->`)
	for _, name := range []string{"README.md", "docs/performance.md", "docs/evaluation.md"} {
		page, err := os.ReadFile(top + name)
		if err != nil || !marked.Match(page) {
			t.Fatalf("%s has no marked table: %v", name, err)
		}
		want := marked.ReplaceAllStringFunc(string(page), func(old string) string {
			var text strings.Builder
			table := marked.FindStringSubmatch(old)[1]
			if err := all.ExecuteTemplate(&text, table, d); err != nil {
				t.Errorf("%s: %v", name, err)
				return old
			}
			return "<!-- begin " + table + ": " + command + " -->\n" + strings.TrimSpace(text.String()) + "\n<!-- end -->"
		})
		if *update {
			if err := os.WriteFile(top+name, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		} else if want != string(page) {
			t.Errorf("%s differs from the results: run %s", name, command)
		}
	}
}
