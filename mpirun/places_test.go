package mpirun

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// What other launchers' words mean for the placement of a job.
func TestPlaces(t *testing.T) {
	core := job.Binding{To: job.Core}
	for _, c := range []struct {
		args string
		want job.Spec // PPN, MapBy, RankBy and Bind count
	}{
		{"", job.Spec{}},
		{"--bind-to none", job.Spec{}},
		{"-bind-to core", job.Spec{Bind: core}},
		{"-bind-to rr", job.Spec{Bind: core}},
		{"--bind-to-core", job.Spec{Bind: core}},
		{"--bind-to core:overload-allowed --report-bindings", job.Spec{Bind: job.Binding{To: job.Core, Report: true}}},
		{"-bind-to core:2", job.Spec{Bind: job.Binding{To: job.Core, Cores: 2}}},
		{"--bind-to socket", job.Spec{Bind: job.Binding{To: job.Socket, Round: job.Socket}}},
		{"--bind-to package --map-by slot", job.Spec{Bind: job.Binding{To: job.Socket}}},
		{"--map-by core", job.Spec{Bind: core}},
		{"--map-by core --bind-to none", job.Spec{}},
		{"--map-by socket", job.Spec{Bind: job.Binding{To: job.Socket, Round: job.Socket}}},
		{"--map-by socket --bind-to core", job.Spec{Bind: job.Binding{To: job.Core, Round: job.Socket}}},
		{"--map-by slot:PE=4", job.Spec{Bind: job.Binding{To: job.Core, Cores: 4}}},
		{"--map-by numa:pe=2,oversubscribe --bind-to core", job.Spec{Bind: job.Binding{To: job.Core, Cores: 2, Round: job.NUMA}}},
		{"--cpus-per-proc 3", job.Spec{Bind: job.Binding{To: job.Core, Cores: 3}}},
		{"--map-by slot", job.Spec{}},
		{"--bynode", job.Spec{MapBy: job.MapByNode}},
		{"--map-by node --byslot", job.Spec{}},
		{"--map-by node --rank-by slot", job.Spec{MapBy: job.MapByNode, RankBy: job.MapByBlock}},
		{"--rank-by node --map-by ppr:2:node", job.Spec{PPN: 2, RankBy: job.MapByNode}},
		{"--map-by ppr:2:node:PE=2", job.Spec{PPN: 2, Bind: job.Binding{To: job.Core, Cores: 2}}},
		{"--map-by ppr:2:socket", job.Spec{PPN: 2, Bind: job.Binding{To: job.Socket, Round: job.Socket, Each: 2}}},
		{"-npersocket 1 -bind-to core", job.Spec{PPN: 1, Bind: job.Binding{To: job.Core, Round: job.Socket, Each: 1}}},
		{"-perhost 3", job.Spec{PPN: 3}},
		{"--pernode", job.Spec{PPN: 1}},
	} {
		o, err := parse(strings.Fields(c.args+" sh"), nil)
		if err != nil {
			t.Errorf("%s: %v", c.args, err)
			continue
		}
		s, err := buildSpec(&o, []string{"PATH=/bin"}, "/")
		if err != nil {
			t.Errorf("%s: %v", c.args, err)
		}
		if c.want.MapBy == "" {
			c.want.MapBy = job.MapByBlock
		}
		if d := cmp.Diff(c.want, job.Spec{PPN: s.PPN, MapBy: s.MapBy, RankBy: s.RankBy, Bind: s.Bind}); d != "" {
			t.Errorf("%s: %s", c.args, d)
		}
	}
}

func TestRefusedByName(t *testing.T) {
	for args, want := range map[string]string{
		"--bind-to user:0,2":       `--bind-to: "user:0,2": a node that replaces another may not have those processors; name a part: hwthread, core, l3cache, numa, socket`,
		"--bind-to sock":           `--bind-to: "sock" is not one of none, hwthread, core, l3cache, numa, socket`,
		"--bind-to core:x":         `--bind-to: "x" is not a number of cores (1..65536)`,
		"--map-by seq":             `--map-by: "seq" is not one of slot, node, hwthread, core, l3cache, numa, socket, ppr:N:PART`,
		"--map-by ,":               `--map-by: "," is not one of slot, node, hwthread, core, l3cache, numa, socket, ppr:N:PART`,
		"--map-by ppr:2":           `--map-by: "ppr:2": ppr:N:node puts N ranks on every node, ppr:N:socket on every socket`,
		"--map-by ppr:2:core":      `--map-by: "core": ranks are counted per node or socket`,
		"--map-by core:SPAN":       `--map-by: "SPAN" is not one of PE=N, OVERSUBSCRIBE, NOOVERSUBSCRIBE`,
		"--rank-by socket":         `--rank-by: "socket" is not one of slot, node; within a node, ranks are numbered as --map-by places them`,
		"-iface eth0":              "--iface: the ranks speak over the network of the cluster, which its nodes were booted with; leave it out",
		"--rankfile f":             "--rankfile: place ranks with -H n1:2,n2:1 and --map-by, and bind them with --bind-to",
		"-outfile-pattern out.%h":  `--outfile-pattern: "out.%h": only %r, the rank, stays the same when a node is replaced`,
		"--timeout soon":           `--timeout: "soon" is not a number of seconds (1..2147483648)`,
		"-configfile /nowhere":     "-configfile: open /nowhere: no such file or directory",
		"-configfile /dev/null -x": "-x: missing VAR[=VALUE]",
	} {
		words := strings.Fields(args)
		if !strings.HasPrefix(args, "-configfile") {
			words = append(words, "sh")
		}
		if _, err := parse(words, nil); err == nil || err.Error() != want {
			t.Errorf("%s:\n got %v\nwant %s", args, err, want)
		}
	}
}

// Options that only steer another launcher are accepted, with one line for all that
// have the same reason.
func TestOptionsWithoutEffect(t *testing.T) {
	o, err := parse(strings.Fields("--mca btl tcp,self --mca pml ob1 -launcher ssh -rmk slurm --allow-run-as-root -n 2 sh"), nil)
	if err != nil || o.ranks != 2 || len(o.idle) != 2 {
		t.Fatalf("%+v (%v)", o, err)
	}
	if want := "-mca has no effect: MCA parameters are Open MPI's, and this program has MPICH"; o.idle[0] != want {
		t.Errorf("%q", o.idle)
	}
}

// Every option that hydra tells of is known: it works, or there is a word about it.
func TestKnowsHydra(t *testing.T) {
	help, err := exec.CommandContext(t.Context(), "mpiexec.hydra", "--help").Output()
	if err != nil {
		t.Skipf("no hydra to ask: %v", err)
	}
	names := regexp.MustCompile(`(?m)^ +(-[a-z-]+)(?:/(-[a-z-]+))? `).FindAllStringSubmatch(string(help), -1)
	if len(names) < 30 {
		t.Fatalf("only %d options in: %s", len(names), help)
	}
	for _, n := range names {
		for _, name := range n[1:] {
			_, err := parse([]string{name, "1", "1"}, nil)
			if no := new(unknownError); name != "" && errors.As(err, &no) {
				t.Error(err)
			}
		}
	}
}

func TestThreadsWithoutCores(t *testing.T) {
	for args, warns := range map[string]bool{
		"": false, "--bind-to core": true, "--map-by slot:PE=2": true, "--map-by slot:PE=4": false, "--bind-to socket": false,
	} {
		o, err := parse(strings.Fields(args+" sh"), nil)
		if err != nil {
			t.Fatal(err)
		}
		spec, err := buildSpec(&o, []string{"PATH=/bin", "OMP_NUM_THREADS=4"}, "/")
		if got := crowded(&spec); err != nil || (len(got) > 0) != warns {
			t.Errorf("%q: %q (%v)", args, got, err)
		}
	}
}

func TestConfigFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "programs")
	if err := os.WriteFile(file, []byte("# master and workers\n-n 1 sh -c true\n\n-n 3 -env A 1 cat : \n-n 2 true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := parse([]string{"-ppn", "2", "-configfile", file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if o.ranks != 1 || o.ppn != 2 || len(o.words) != 3 || len(o.more) != 2 || o.more[0].ranks != 3 || o.more[1].words[0] != "true" {
		t.Errorf("%+v", o)
	}
	if _, err := parse([]string{"-configfile", file, "sh"}, nil); apierror.ExitCode(err) != job.ExitUsage {
		t.Errorf("a program beside the file: %v", err)
	}
}

// Hosts without a number of ranks get one for each slot.
func TestRanksOfHosts(t *testing.T) {
	for args, want := range map[string]int{"": 1, "-H n1,n2": 2, "-H n1:3,n2": 4, "-n 5 -H n1,n2": 5, "-H n1:4 -ppn 2": 1} {
		o, err := parse(strings.Fields(args+" sh"), nil)
		if err != nil {
			t.Fatal(err)
		}
		if s, err := buildSpec(&o, []string{"PATH=/bin"}, "/"); err != nil || s.Ranks != want { // with -ppn, suit counts them
			t.Errorf("%s: %d ranks (%v), want %d", args, s.Ranks, err, want)
		}
	}
}

func TestNodesTaken(t *testing.T) {
	nodes := []control.Node{
		{Node: "n1", State: "alive", Role: "compute", Slots: 4, Sockets: 2},
		{Node: "n2", State: "alive", Role: "compute", Slots: 8, Sockets: 2},
		{Node: "n3", State: "dead", Role: "compute", Slots: 4, Sockets: 2},
		{Node: "n4", State: "alive", Role: "spare", Slots: 4, Sockets: 1},
	}
	for _, c := range []struct {
		hosts []job.HostSlots
		ppn   int
		slots int
	}{
		{nil, 0, 12},
		{nil, 3, 6},
		{[]job.HostSlots{{Node: "n2", Spare: true}}, 0, 4},
		{[]job.HostSlots{{Node: "n1", Slots: 1}, {Node: "n4"}}, 0, 5},
	} {
		if got := slotsOf(nodes, &job.Spec{Hosts: c.hosts, PPN: c.ppn}); got != c.slots {
			t.Errorf("%+v with %d each: %d slots, want %d", c.hosts, c.ppn, got, c.slots)
		}
	}
	if n, err := perNode(3, nodes[:2]); n != 6 || err != nil {
		t.Errorf("%d (%v)", n, err)
	}
	if _, err := perNode(3, nodes); err == nil || !strings.Contains(err.Error(), "n4 has 1") {
		t.Errorf("nodes that differ: %v", err)
	}
}

func TestMapText(t *testing.T) {
	d := control.JobDetail{Job: control.Job{Job: 7, Ranks: 2, Placement: []job.PodPlacement{{Node: "n1", Ranks: []job.Rank{0, 1}}}}, Spec: job.Spec{Ranks: 2}}
	for _, want := range []string{
		"========================   JOB MAP   ========================\n", " Data for node: n1\tNum slots: 2\tMax slots: 0\tNum procs: 2\n",
		" \tProcess OMPI jobid: [7,1] App: 0 Process rank: 1 Bound: N/A\n",
	} {
		if text := mapText(&d); !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
}
