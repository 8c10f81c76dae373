package mpilib

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func bracket(o Option) []string { return []string{"[" + strings.Join(o.Words, " ") + "]"} }

// The brackets show what is taken for a launcher's option.
func TestOptionsEndAtTheProgram(t *testing.T) {
	for _, want := range []string{
		"[-n 1] [-genvall] solver -env A b -x A=b -iface 3",
		"[--oversubscribe] solver --mca pml ucx",
		"[--map-by=node] solver -x A=b",
		"[-genv A=b] solver -x A=b",
		"[-genv A -n] [-profile] solver -x A=b",
		"[-prepend-pattern -x] solver -x A=b",
		"[-n 1] -- -x A=b",
		"[-n 1] a -x A=b : [-env A b] [-l] b -n 2 : : c -n 3 :",
		"[-n 1] --new -n solver -x A=b : [-x A=b] solver",
		"--new solver -x A=b",
		"--newmca pml ucx solver",
		"[-s] solver -x A=b",
		"[-s] [-x A=b] solver",
		"[--mca pml]",
		"- -x A=b",
		"",
	} {
		args := strings.Fields(strings.NewReplacer("[", "", "]", "").Replace(want))
		if got := strings.Join(ReplaceOptions(args, bracket), " "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// However options, their values and a program's arguments resemble each other, removing the options leaves the program whole.
func TestProgramsKeepTheirArguments(t *testing.T) {
	counts := map[string]int{"-l": 0, "-n=2": 0, "-x": 1, "--mca": 2, "-genv": 2, "-new0": 0, "-new1": 1, "-new2": 2}
	option := rapid.SampledFrom(strings.Fields("-l -n=2 -x --mca -genv -new0 -new1 -new2"))
	value := rapid.SampledFrom([]string{"a", "", "--", "-l", "-x", "--mca", "-new0"})
	rapid.Check(t, func(t *rapid.T) {
		var args []string
		for _, o := range rapid.SliceOf(option).Draw(t, "options") {
			args = append(append(args, o), rapid.SliceOfN(value, counts[o], counts[o]).Draw(t, "values")...)
		}
		program := append([]string{"solver"}, rapid.SliceOf(value).Draw(t, "arguments")...)
		left := ReplaceOptions(slices.Concat(args, program, []string{":"}, args, program), func(Option) []string { return nil })
		first, second, _ := CutSegment(left)
		if at := slices.Index(first, "solver"); at < 0 || !slices.Equal(first[at:], program) || !slices.Equal(first, second) {
			t.Fatalf("%q are left", left)
		}
	})
}

func TestIsLauncher(t *testing.T) {
	for path, want := range map[string]bool{
		"mpirun": true, "/opt/bin/mpiexec.hydra": true, "mpirun.real": true, "prte": true,
		"prtest": false, "prted": false, "mpirun_test": false, "mpiexec.py": false, "mpirun/solver": false, "": false,
	} {
		if IsLauncher(path) != want {
			t.Errorf("%q: want %v", path, want)
		}
	}
}

func TestOptionsAreListedOnce(t *testing.T) {
	names := strings.Fields(strings.Join([]string{withoutValue, withOneValue, withTwoValues, withValueInSome}, " "))
	for i, name := range names {
		if slices.Index(names, name) != i {
			t.Errorf("%s is listed twice", name)
		}
	}
}

// Hydra names the first word that is neither an option nor a value, and so shows how many values an option has.
func TestValueCountsOfHydra(t *testing.T) {
	hydra, err := exec.LookPath("mpiexec.hydra")
	if err != nil {
		t.Skipf("no MPICH: %v", err)
	}
	run := func(args ...string) string {
		said, _ := exec.CommandContext(t.Context(), hydra, args...).CombinedOutput() // it has no program, and fails
		return string(said)
	}
	compared := 0
	for _, m := range regexp.MustCompile(`(?m)^ +-([a-z-]+)`).FindAllStringSubmatch(run("-help"), -1) {
		n, known := ValueCount(m[1])
		if !known {
			t.Errorf("-%s is unknown", m[1])
		}
		if _, at, ok := strings.Cut(run("-"+m[1], "-word0", "-word1", "-word2"), "unrecognized argument word"); ok {
			if compared++; int(at[0]-'0') != n {
				t.Errorf("-%s has %c values, not %d", m[1], at[0], n)
			}
		}
	}
	if compared < 20 {
		t.Errorf("only %d options were compared", compared)
	}
}
