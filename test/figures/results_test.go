package figures

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/report"
)

const leastRuns = 3

// results reads the files of ./run bench -json, which must all be of one machine.
type results struct {
	dir     fs.FS
	machine bench.Machine
}

func (r results) read(name string, into any) error {
	text, err := fs.ReadFile(r.dir, name+".json")
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// Apart is one result with its own machine.
type Apart struct {
	Machine bench.Machine
	of      results
	file    string
}

func (r results) apart(file string) (a Apart, err error) {
	err = r.read(file, &a)
	a.of, a.file = results{r.dir, a.Machine}, file
	return a, err
}

// Row is results.row.
func (a Apart) Row(title string, parts ...string) (bench.Row, error) {
	return a.of.row(a.file, title, parts...)
}

// rows returns the only row whose name begins with title, and those indented below it.
func (r results) rows(file, title string) ([]bench.Row, error) {
	var result struct {
		Machine bench.Machine
		Rows    []bench.Row
	}
	if err := r.read(file, &result); err != nil {
		return nil, err
	}
	if m := result.Machine; m.Busy() || m.CPU != r.machine.CPU || m.Cores != r.machine.Cores || m.Kernel != r.machine.Kernel {
		return nil, fmt.Errorf("%s is of %v, want a quiet machine like %v", file, m, r.machine)
	}
	titled := func(row bench.Row) bool { return strings.HasPrefix(row.Name, title) }
	first := slices.IndexFunc(result.Rows, titled)
	if first < 0 || slices.ContainsFunc(result.Rows[first+1:], titled) {
		return nil, fmt.Errorf("%s has no single row %q", file, title)
	}
	end := first + 1
	for end < len(result.Rows) && strings.HasPrefix(result.Rows[end].Name, " ") {
		end++
	}
	return result.Rows[first:end], nil
}

// row returns a row by its title. Each of parts goes on to the next indented row whose name begins so.
func (r results) row(file, title string, parts ...string) (bench.Row, error) {
	rows, err := r.rows(file, title)
	if err != nil {
		return bench.Row{}, err
	}
	for _, part := range parts {
		i := slices.IndexFunc(rows[1:], func(row bench.Row) bool { return strings.HasPrefix(strings.TrimSpace(row.Name), part) })
		if i < 0 {
			return bench.Row{}, fmt.Errorf("%s has no row %q below %q", file, part, title)
		}
		rows = rows[1+i:]
	}
	return rows[0], nil
}

// ranged writes a median with its range.
func ranged(unit string, s bench.Sample) (string, error) {
	if s.N < leastRuns {
		return "", fmt.Errorf("a figure of %d runs, want at least %d", s.N, leastRuns)
	}
	median := strings.TrimSpace(report.Number(s.Median) + " " + strings.Replace(unit, "us", "µs", 1))
	return fmt.Sprintf("%s (%s to %s)", median, report.Number(s.Min), report.Number(s.Max)), nil
}

// figure is ranged for a row. The median is bold if it misses its target.
func figure(row bench.Row) (string, error) {
	text, err := ranged(row.Unit, row.Sample)
	if row.Verdict == bench.Missed {
		text = "**" + strings.Replace(text, " (", "** (", 1)
	}
	return text, err
}

// long is figure for the slowdown of a long job on the meter. A single run of it is published as such.
func long(row bench.Row) (string, error) {
	if row.Sample.N != 1 {
		return figure(row)
	}
	format := "%.3f (one run)"
	if row.Verdict == bench.Missed {
		format = "**%.3f** (one run)"
	}
	return fmt.Sprintf(format, row.Sample.Median), nil
}

func TestLong(t *testing.T) {
	for want, row := range map[string]bench.Row{ // "" is a refusal
		"1.015 (one run)":     {Sample: bench.Summarize([]float64{1.015})},
		"**1.024** (one run)": {Sample: bench.Summarize([]float64{1.024}), Verdict: bench.Missed},
		"2.00 (1.00 to 3.00)": {Sample: bench.Summarize([]float64{1, 2, 3})},
		"":                    {},
	} {
		if got, err := long(row); got != want || (err != nil) != (want == "") {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func target(row bench.Row) string {
	if row.Bar == "" {
		return ""
	}
	return strings.TrimSpace(strings.TrimLeft(row.Bar, "<>= ") + " " + row.Unit)
}

func TestFigure(t *testing.T) {
	quiet := bench.Machine{Cores: 2, CPU: "one"}
	runs := func(values ...float64) bench.Sample { return bench.Summarize(values) }
	rows := []bench.Row{
		{Name: "stall of 5 MB", Unit: "us", Sample: runs(30, 10, 20)},
		{Name: "  ratio", Sample: runs(1, 2, 3)},
		{Name: "  dd", Sample: runs(4, 5)},
		{Name: "  ratio to dd", Sample: runs(7, 8, 9), Verdict: bench.Missed},
		{Name: "stall of 50 MB", Sample: runs(1, 1, 1)},
	}
	dir := fstest.MapFS{}
	for name, m := range map[string]bench.Machine{"quiet": quiet, "busy": {Cores: 2, CPU: "one", Load: 1}, "other": {Cores: 2, CPU: "two"}} {
		text, err := json.Marshal(map[string]any{"machine": m, "rows": rows})
		if err != nil {
			t.Fatal(err)
		}
		dir[name+".json"] = &fstest.MapFile{Data: text}
	}
	for path, want := range map[string]string{ // "" is a refusal
		"quiet/stall of 5 MB":          "20.0 µs (10.0 to 30.0)",
		"quiet/stall of 5 MB/ratio":    "2.00 (1.00 to 3.00)",
		"quiet/stall of 5 MB/dd/ratio": "**8.00** (7.00 to 9.00)",
		"quiet/stall of 5 MB/dd":       "",
		"quiet/stall of 5 MB/stall":    "",
		"quiet/stall of 5":             "",
		"quiet/restart":                "",
		"busy/stall of 5 MB":           "",
		"other/stall of 5 MB":          "",
	} {
		words, got := strings.Split(path, "/"), ""
		row, err := results{dir, quiet}.row(words[0], words[1], words[2:]...)
		if err == nil {
			got, err = figure(row)
		}
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", path, got, err, want)
		}
	}
}
