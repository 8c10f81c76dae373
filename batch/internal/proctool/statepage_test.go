package proctool

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// row is what docs/state.md says of a thing.
type row struct {
	cells    map[string]string // by way
	untested bool
	used     map[string]bool // ways that testdata/faults.txt has, too
}

func statePage(t *testing.T) map[string]row {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("../../..", "docs", "state.md"))
	if err != nil {
		t.Fatal(err)
	}
	name, page := regexp.MustCompile("`([^`]+)`"), map[string]row{}
	for line := range strings.Lines(string(b)) {
		cells := strings.Split(line, " | ")
		if len(cells) != 4 {
			continue
		}
		for _, m := range name.FindAllStringSubmatch(cells[0], -1) {
			page[m[1]] = row{map[string]string{"rollback": cells[1], "restart": cells[2]}, strings.Contains(cells[3], "no test"), map[string]bool{}}
		}
	}
	return page
}

// TestStatePage: docs/state.md calls a fault what is in testdata/faults.txt, and
// nothing else that is tested.
func TestStatePage(t *testing.T) {
	page := statePage(t)
	kind := regexp.MustCompile(` of (a thread|(unix|udp|tcp)[a-z0-9 ]*)$`) // the page has one name for all
	for _, f := range faults(t) {
		r, ok := page[f.thing]
		if !ok {
			r, ok = page[kind.ReplaceAllString(f.thing, "")]
		}
		if !ok {
			t.Errorf("%s is not in docs/state.md", f.thing)
			continue
		}
		for _, way := range f.ways {
			way = strings.TrimPrefix(way, "user:")
			r.used[way] = true
			if r.cells[way] == "yes" {
				t.Errorf("%s: docs/state.md says that a %s brings it back", f.thing, way)
			}
		}
	}
	for thing, r := range page {
		for way, cell := range r.cells {
			if cell == "**fault**" && !r.untested && !r.used[way] {
				t.Errorf("%s: docs/state.md calls its %s a fault, testdata/faults.txt does not", thing, way)
			}
		}
	}
}
