package options

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// parse reads a line that may begin with NAME=VALUE words.
func parse(line string) (*Options, error) {
	words, env := strings.Fields(line), map[string]string{}
	for ; len(words) > 0 && words[0][0] != '-' && strings.Contains(words[0], "="); words = words[1:] {
		name, value, _ := strings.Cut(words[0], "=")
		env[name] = value
	}
	return Parse(words, func(name string) string { return env[name] })
}

func TestParse(t *testing.T) {
	for _, c := range []struct{ line, field, want string }{
		{"--whole --bcast --stepmgr --oom-kill-step --spread-segments -K -k -I echo a b", "Program", "[echo a b]"},
		{"-n 2 -- -odd -n3", "Program", "[-odd -n3]"},
		{"-ulQn 3 a", "Tasks", "3"},
		{"--ntasks-per-n 2 a", "TasksPerNode", "2"},
		{"SLURM_NPROCS=2 SLURM_NTASKS=3 a", "Tasks", "3"},
		{"SLURM_NTASKS=bad -n4 -n5 a", "Tasks", "5"},
		{"SLURM_LABELIO=0 a", "Label", "false"},
		{"SLURM_CPUS_PER_TASK=4 LAM_STEP_SITE=SLURM_VERSION=22.05.8 a", "CPUsPerTask", "0"},
		{"SLURM_CPUS_PER_TASK=4 LAM_STEP_SITE=SLURM_VERSION=24.11.5 a", "CPUsPerTask", "4"},
		{"SLURM_TRES_PER_TASK=cpu:4 a", "CPUsPerTask", "4"},
		{"SLURM_TRES_PER_TASK=cpu=4 -c2 a", "CPUsPerTask", "2"},
		{"LAM_STEP_SITE=KillOnBadExit=1 a", "KillOnBadExit", "true"},
		{"LAM_STEP_SITE=KillOnBadExit=1 -K0 a", "KillOnBadExit", "false"},
		{"SLURM_MEM_PER_NODE=900 --mem-per-cpu=1G a", "MemPerNodeMB", "0"},
		{"--mem=2gb a", "MemPerNodeMB", "2048"},
		{"-t 90 a", "Time", "1h30m0s"},
		{"-t 1:01 a", "Time", "2m0s"},
		{"-t 1:02:00 a", "Time", "1h2m0s"},
		{"-t 1-2 a", "Time", "26h0m0s"},
		{"-w n[08-10],a,a a", "NodeList", "[n08 n09 n10 a a]"},
		{"--cpu-bind=mask_cpu:0x3*2,C,v a", "Binding", "{mask_cpu 0x3,0x3,C [[0 1] [0 1] [2 3]] true}"},
		{"--ignore-signals=term,10 a", "IgnoredSignals", "[terminated user defined signal 1]"},
		{"--mem-bind=local -p main a", "Warnings", "[--mem-bind has no effect under lampause]"},
	} {
		if o, err := parse(c.line); err != nil {
			t.Errorf("%s: %v", c.line, err)
		} else if got := fmt.Sprint(reflect.ValueOf(*o).FieldByName(c.field)); got != c.want {
			t.Errorf("%s: %s is %s, want %s", c.line, c.field, got, c.want)
		}
	}
}

func TestRefusalsNameTheOption(t *testing.T) {
	for line, want := range map[string]string{
		"-n2": "program is missing", "-n": "-n: its value", "--spank=1 a": `"--spank"`, "-uY a": `"-Y"`, "--ex a": "--ex is ambiguous",
		"--exact=1 a": "--exact takes no value", "a : b": "heterogeneous", "-n1 : -n2 b": "heterogeneous", "--pty a": "--pty: not supported",
		"--gres=gpu:1 a": "--gres: not supported", "--async a": "--async", "--jobid=8 a": "--jobid", "-n 99999999999 a": "--ntasks",
		"-N 3-2 a": "--nodes", "-m plane a": "--distribution", "-m round a": "--distribution", "--cpu-bind=map_cpu:x a": "--cpu-bind",
		"--mem=1.5G a": "--mem", "-t soon a": "--time", "-w n[1- a": "--nodelist", "-B 2:4:1 a": "--extra-node-info",
		"SLURM_GPUS_PER_TASK=1 a": "SLURM_GPUS_PER_TASK",
	} {
		if _, err := parse(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
}

func TestOptionsAreListedOnce(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range new(Options).table() {
		for _, name := range []string{r.syntax.Name(), r.syntax.short()} {
			if seen[name] {
				t.Errorf("%s has two rows", name)
			}
			seen[name] = name != ""
		}
	}
}

// FuzzScan checks that no word is lost or invented.
func FuzzScan(f *testing.F) {
	f.Add("-n 4 --exact --own x ./a b")
	f.Add("-uQn2 -- -x")
	f.Fuzz(func(t *testing.T, line string) {
		args := strings.Fields(line)
		given, program, err := Scan(args, "own=")
		var words []string
		for _, g := range given {
			words = append(words, g.Words...)
		}
		if err == nil && !slices.Equal(args, slices.Concat(words, program)) && !slices.Equal(args, slices.Concat(words, []string{"--"}, program)) {
			t.Errorf("%q became %q and %q", args, words, program)
		}
	})
}
