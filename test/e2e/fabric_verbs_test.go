package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// mockVerbs is a directory with the mock of libibverbs, which fabric/test/verbs.c explains, and its files.
type mockVerbs string

func newMockVerbs(t *testing.T, parent string) mockVerbs {
	t.Helper()
	dir := filepath.Join(parent, "verbs")
	const script = `mkdir -m 777 "$0" && make -s -C ../../fabric OUT="$0" "$0/libibverbs.so.1" && chmod a+rx "$0"/*`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return mockVerbs(dir)
}

func (m mockVerbs) env() []string {
	return []string{"LD_LIBRARY_PATH=" + string(m), "MOCK_VERBS_DIR=" + string(m)}
}

// wantPath checks that all connections since the last call had this path.
func (m mockVerbs) wantPath(t *testing.T, want string) {
	t.Helper()
	text, err := os.ReadFile(string(m) + "/paths")
	if got := slices.Compact(slices.Collect(strings.Lines(string(text)))); !slices.Equal(got, []string{want + "\n"}) {
		t.Errorf("paths %q, %v; want %q", got, err, want)
	}
	_ = os.Remove(string(m) + "/paths") // reported above
}

// A site's variables and the user's choose the slower of two ports, and a path other than the default.
const (
	twoAdapters  = "MOCK_VERBS=a,1,64,ffff b,2,32,ffff/8005"
	siteSettings = "UCX_NET_DEVICES=b:1 UCX_IB_SL=4 LAM_FABRIC_PKEY=5"
	sitePath     = "b pkey=8005 sl=4 class=0 gid=0"
)

// Settings reach the ranks, and ranks on ports that do not match fall back to sockets.
func TestFabricOnMockVerbs(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		dir := c.newStaged().dir
		buildWithOpenMPI4(t, dir+"/fabric", mpicheck()...)
		mock := newMockVerbs(t, dir)
		start := func(settings, script string) *run {
			line := "LAM_FABRIC_STATS=1 " + settings + " mpirun --fabric rdma --launcher openmpi -ppn 1 -n 2 " + crowdedOpenMPI + " sh -c"
			return c.startCommand(fabricLimit, "/usr/bin/env", slices.Concat(mock.env(), []string{twoAdapters}, strings.Fields(line),
				[]string{script + " exec " + dir + "/fabric 1 sizes"})...)
		}
		r := start("LAM_FABRIC_SL=16", "")
		if r.endsWith(job.ExitConfig); len(c.jobs()) > 0 || !strings.Contains(r.err.String(), "LAM_FABRIC_SL=16: give ") {
			t.Errorf("a wrong value: %s", r.err.String())
		}
		r = start(siteSettings, "")
		want := r.endsWith(0)
		if mock.wantPath(t, sitePath); bench.SumFabricCounters(r.err.String()).Carried() != "verbs" {
			t.Errorf("want verbs:\n%s", r.err.String())
		}
		for other, why := range map[string]string{"a,10,64,ffff": "the other RoCE", "a,2,64,ffff": "different InfiniBand subnets", "a,1,64,8002": "retry counter"} {
			r = start("", "[ $OMPI_COMM_WORLD_RANK = 0 ] || MOCK_VERBS="+other+";")
			if got := r.endsWith(0); got != want || !strings.Contains(r.err.String(), why) {
				t.Errorf("%s: output:\n%swant:\n%sand %q in:\n%s", other, got, want, why, r.err.String())
			}
		}
	})
}

// lam doctor finds a host whose port works by itself, but is in another network.
func TestFabricDoctor(t *testing.T) {
	tier.Site(t)
	needFabric(t)
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 3)
		mock := newMockVerbs(t, m.bins)
		script := fmt.Sprintf("#!/bin/sh\nexport %s '%s'\n[ $(uname -n) != h3 ] || MOCK_VERBS=c,2,32,8006\nexec %s/lamd \"$@\"\n",
			strings.Join(mock.env(), " "), twoAdapters, m.bins)
		if err := os.WriteFile(string(mock)+"/lamd", []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		m.env = slices.Concat(m.env, mock.env(), []string{twoAdapters, "LAM_LAMD=" + string(mock) + "/lamd", "UCX_NET_DEVICES=b:1"})
		says := func(out, want string) {
			t.Helper()
			if !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("want %s in:\n%s", want, out)
			}
		}
		out, err := m.examine("h1,h2,h3")
		if says(out, `warn .*h2 with b port 1 .*P_Key 0xffff.*; h3 with c port 1 .*P_Key 0x8006.*retry counter`); err != nil || strings.Contains(out, "h1 with") {
			t.Errorf("want one warning: %v\n%s", err, out)
		}
		if out, err := m.bootHosts("-H", "h1,h2"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		said, _ := m.command(time.Minute, "lam", "doctor", "--launcher", m.launcher, "--wait", "1ms").CombinedOutput() // no time for test jobs
		says(string(said), `RDMA from a pod +OK +b port 1 .*enough for \d+ nodes`)
		says(string(said), `RDMA between hosts +OK +h1 and h2 exchange data`)
		m.must("lam", "halt")
	})
}

// verbsStory: under lam sbatch, too, settings are checked and reach the ranks; lam doctor connects the job's nodes.
func verbsStory(t *testing.T, c *slurmtest.Cluster) {
	mock := newMockVerbs(t, c.Dir)
	env := slices.Concat([]string{"env", twoAdapters}, mock.env(), strings.Fields(siteSettings))
	wrong := c.Command("env", "LAM_FABRIC_TRAFFIC_CLASS=256", "lam", "sbatch", "--lam-fabric=rdma", "--wrap=true")
	if out, _ := wrong.CombinedOutput(); wrong.ProcessState.ExitCode() != job.ExitConfig || !strings.Contains(string(out), "from 0 to 255") {
		t.Errorf("a wrong value: %v\n%s", wrong.ProcessState, out)
	}
	run := func(submit, script string) {
		t.Helper()
		id := c.SubmitBy(slices.Concat(env, strings.Fields(submit)), "#!/bin/bash\n"+script+"\n", "--nodes=2", "--ntasks-per-node=1", "--output=out")
		c.Await(id, fabricLimit, "COMPLETED")
	}
	const sbatch = "lam sbatch --lam-fabric=rdma --files=seek"
	run(sbatch, "mpirun -n 2 fabric.openmpi 1 sizes")
	mock.wantPath(t, sitePath)
	run(sbatch, "export UCX_NET_DEVICES=a:1 LAM_FABRIC_PKEY=auto LAM_FABRIC_SL=2; mpirun -n 2 fabric.openmpi 1 sizes")
	mock.wantPath(t, "a pkey=ffff sl=2 class=0 gid=0")
	run("sbatch", "srun -N1 -n1 lam doctor --wait 1ms | grep 'RDMA between hosts *OK .* exchange data'")
	mock.wantPath(t, sitePath)
}
