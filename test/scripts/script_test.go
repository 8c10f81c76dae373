package scripts

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// script is a batch script with what its comments ask of the test.
type script struct {
	name, text string
	faults     []fault
	nodes      int
	spares     int
	status     int
	task       int // 0 unless it is an array

	nextNodes []string // by fault

	before  func(fault) // if set, it is called while the program waits for a fault
	between func(fault) // if set, it is called while the job waits for the run after a fault
}

func readScripts(t *testing.T) (all []script) {
	t.Helper()
	paths, err := filepath.Glob("testdata/jobs/*.job")
	must(t, err)
	for _, path := range paths {
		all = append(all, readScript(t, path))
	}
	return all
}

func readScript(t *testing.T, path string) script {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	s := script{name: strings.TrimSuffix(filepath.Base(path), ".job"), text: string(text)}
	s.nodes, s.spares, s.status, s.task = s.number("--nodes="), s.number("# spares: "), s.number("# status: "), s.number("# task: ")
	for _, m := range regexp.MustCompile(`(\w+)@(\w+\.\d)`).FindAllStringSubmatch(s.text, -1) {
		s.faults = append(s.faults, fault{kind: m[1], point: m[2]})
	}
	if m := regexp.MustCompile(`# next nodes: (.*)`).FindStringSubmatch(s.text); m != nil {
		s.nextNodes = strings.Fields(m[1])
	}
	if len(s.faults) < 2 {
		t.Fatalf("%s has fewer than two faults", path)
	}
	return s
}

// number returns the number that follows prefix, or 0.
func (s script) number(prefix string) (n int) {
	if m := regexp.MustCompile(prefix + `(\d+)`).FindStringSubmatch(s.text); m != nil {
		n, _ = strconv.Atoi(m[1])
	}
	return n
}

// losesNode reports whether one of the faults switches a node off.
func (s script) losesNode() bool { return slices.ContainsFunc(s.faults, fault.losesNode) }

// withLamSrun returns the script as a user of lam srun would write it.
func (s script) withLamSrun() script {
	s.text = regexp.MustCompile(`(?m)\bsrun |^(solve |mpiexec\.|mpirun\.)`).ReplaceAllString(s.text, "lam srun $1")
	s.nextNodes = nil // its calls resume only on as many nodes as they had
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
