package slurmjob_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

const limit = 5 * time.Minute

// pause NAME is a command that creates at.NAME and waits for go.NAME.
const pause = "#!/bin/sh\n: >at.$1\nuntil [ -e go.$1 ]; do sleep 0.2; done\n"

// TestScriptsOnNodes has scripts lose nodes and be suspended, on a real Slurm.
func TestScriptsOnNodes(t *testing.T) {
	tier.Site(t)
	c := slurmtest.StartSite(t, 8, "KillWait=30", "PreemptMode=REQUEUE,GANG", "SchedulerTimeSlice=10",
		"PartitionName=gang Nodes=ALL OverSubscribe=FORCE:2")
	must(t, progtest.Programs(t.Context(), "../../..", c.Dir))
	must(t, os.WriteFile(filepath.Join(c.Dir, "pause"), []byte(pause), 0o755))
	must(t, os.WriteFile(filepath.Join(c.Dir, "ssh"), []byte("#!/bin/sh\necho system ssh $*\n"), 0o755))
	stories := []slurmtest.Story{
		{Name: "habits", Nodes: 3, Tell: keepsHabits},
		{Name: "shared-tmpdir", Nodes: 2, Tell: sharesTempDir},
		{Name: "clears-tmpdir", Nodes: 2, Tell: clearsTempDir},
		{Name: "many-steps", Nodes: 4, Tell: runsManySteps},
		{Name: "no-disk", Nodes: 3, Tell: hasNoDisk},
		{Name: "one-step", Nodes: 5, Tell: sharesOneStep},
		{Name: "network", Nodes: 2, Tell: passesFirewall},
		{Name: "own-output", Nodes: 2, Tell: readsOwnOutput},
		{Name: "signals", Nodes: 2, Tell: getsSignals},
		{Name: "suspended-one-node", Nodes: 1, Tell: isSuspended},
		{Name: "suspended", Nodes: 3, Tell: isSuspended},
		{Name: "gang", Nodes: 3, Tell: takesTurns},
		{Name: "lost-at-start", Nodes: 2, Tell: losesNodeAtStart},
		{Name: "first-of-two", Nodes: 3, Tell: isRequeued(0)},
		{Name: "second-of-two", Nodes: 3, Tell: isRequeued(1)},
		{Name: "first-of-three", Nodes: 4, Tell: isRequeued(0, "--lam-spares=1")},
		{Name: "second-of-three", Nodes: 4, Tell: isRequeued(1)},
	}
	c.Beside(t, slurmtest.Sample(t, 3, stories...)...)
}

// sharesTempDir: the nodes share a $TMPDIR, in which the script joins the parts of its tasks.
func sharesTempDir(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"sbatch"}, `#!/bin/bash
#SBATCH --nodes=2 --output=out
export TMPDIR=$PWD/shared
mkdir -p $TMPDIR
eval "$(lam protect)"
srun sh -c 'echo $SLURM_PROCID >$TMPDIR/part.$SLURM_PROCID'
cat $TMPDIR/* >$TMPDIR/all
`)
	c.Await(id, limit, "COMPLETED")
	wantOutput(t, c, "shared/all", "0\n1\n")
}

// clearsTempDir: each node removes all temporary files that it finds, and the job is requeued afterwards.
func clearsTempDir(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, `#!/bin/bash -e
srun sh -ec 'ls $TMPDIR; echo old >$TMPDIR/old; rm -rf /dev/shm/*; cat $TMPDIR/old; find $TMPDIR -mindepth 1 -delete'
srun sh -ec 'echo new >$TMPDIR/new; pause $SLURM_PROCID; cat $TMPDIR/*'
`, "--nodes=2", "--output=out")
	c.AwaitFile("at.0", limit)
	c.AwaitFile("at.1", limit)
	c.Control("requeue", id)
	c.AwaitText("out", "from checkpoint", limit)
	write(t, c, "go.0", "")
	write(t, c, "go.1", "")
	c.Await(id, limit, "COMPLETED")
	wantOutput(t, c, "out", "old\nold\nnew\nnew\n")
}

// losesNodeAtStart: in the first run, the step on the second node fails as if that had just died.
func losesNodeAtStart(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"sbatch"}, `#!/bin/bash
#SBATCH --nodes=2 --output=out
mkdir -p bad
cat >bad/srun <<END
#!/bin/bash
[[ \$* != *`+c.Nodes[1]+`* ]] && exec $(command -v srun) "\$@"
END
chmod +x bad/srun
[ "$SLURM_RESTART_COUNT" ] || PATH=$PWD/bad:$PATH
eval "$(lam protect)"
srun echo ran
`)
	if job := c.Await(id, limit, "COMPLETED"); job["Restarts"] != "1" {
		t.Errorf("%s requeues", job["Restarts"])
	}
	wantOutput(t, c, "out", "ran\nran\n")
}

// keepsHabits: the script is requeued, and then loses a node after it has printed much.
func keepsHabits(t *testing.T, c *slurmtest.Cluster) {
	script, err := os.ReadFile("testdata/habits.sh")
	must(t, err)
	var numbers strings.Builder
	for i := range 1_000_000 {
		fmt.Fprintln(&numbers, i+1)
	}
	write(t, c, "in", numbers.String())
	id := c.SubmitBy([]string{"lam", "sbatch"}, string(script), "--nodes=3", "--lam-spares=1", "--input=in", "--output=out")
	c.AwaitFile("at.first", limit)
	c.Control("requeue", id)
	c.Await(id, limit, "RUNNING")
	write(t, c, "go.first", "")
	c.AwaitText("out", "\n1000000\n", limit)
	c.PowerOff(c.Nodes[1])
	write(t, c, "go.second", "")
	if job := c.Await(id, limit, "FAILED"); job["ExitCode"] != "137:0" || job["Restarts"] != "1" {
		t.Errorf("exit code %s after %s restarts", job["ExitCode"], job["Restarts"])
	}
	said := wantOutput(t, c, "out", "2 2 2 1(x2)\nunfinished line\nout 1\nerr 1\nout 2\nerr 2\nout 3\nerr 3\n"+
		read(t, c, "token")+numbers.String()+"named\nnamed\naddressed\nsystem ssh archive.invalid store\nadopted\n2 0027 1000 RUNNING\nlast\n")
	if !strings.Contains(said, "from checkpoint") || !strings.Contains(said, "1 recovery") {
		t.Errorf("no restart, or no recovery:\n%s", said)
	}
}

// sharesOneStep: all daemons are in one step, which outlives a node that reboots and one that Slurm takes away.
func sharesOneStep(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, "#!/bin/bash\npause here\nsrun echo task\n",
		"--nodes=5", "--ntasks-per-node=1", "--lam-spares=2", "--lam-interval=1s", "--no-kill", "--output=out")
	c.AwaitText(".lam/slurm-lam-"+id+"/script/step.json", `"marks": {`, limit)
	for i, lose := range []func(string){c.Reset, c.PowerOff} {
		lose(c.Nodes[1+i])
		c.Until(id, limit, "recovered", func(job map[string]string) bool {
			if job["JobState"] != "RUNNING" {
				t.Fatalf("the job is %s:\n%s", job["JobState"], read(t, c, "out"))
			}
			return strings.Count(read(t, c, "out"), "recovered") > i
		})
	}
	write(t, c, "go.here", "")
	if job := c.Await(id, limit, "COMPLETED"); job["Restarts"] != "0" {
		t.Errorf("%s restarts", job["Restarts"])
	}
	said := wantOutput(t, c, "out", "task\ntask\ntask\n")
	if steps := slices.DeleteFunc(c.Usage(id), func(u slurmtest.Usage) bool { return u.Name != "lamd" }); len(steps) != 1 {
		t.Errorf("steps of daemons: %v\n%s", steps, said)
	}
}

// runsManySteps: checkpoints, a requeue and a lost node come while short steps begin and end side by side.
// The nodes have disks for their images.
func runsManySteps(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"env", "LAM_CKPT_INTERVAL=300ms", "LAM_STATE_DIR=" + c.LocalDisk(), "lam", "sbatch"}, `#!/bin/bash
until [ -e stop ]; do
	srun --overlap sh -c 'echo x >>count.$SLURM_PROCID' &
	srun --overlap mkdir -p round.$((++n)) && wait $! && echo round $n
done
`, "--nodes=4", "--ntasks-per-node=1", "--lam-spares=1", "--output=out")
	rounds := func() int { return strings.Count(read(t, c, "out"), "round ") }
	c.AwaitFile("round.10", limit)
	if dirs := glob(t, c, ".lam/*/script/nodes.*"); len(dirs) > 0 {
		t.Errorf("images go to %v", dirs)
	}
	c.Control("requeue", id)
	c.Await(id, limit, "RUNNING")
	c.AwaitText("out", "from checkpoint", limit)
	c.AwaitFile(fmt.Sprint("round.", rounds()+30), limit)
	c.PowerOff(c.Nodes[1])
	c.AwaitText("out", "recovered", limit)
	c.AwaitFile(fmt.Sprint("round.", rounds()+10), limit)
	write(t, c, "stop", "")
	c.Await(id, limit, "COMPLETED")
	want := ""
	for i := range rounds() {
		want += fmt.Sprintln("round", i+1)
	}
	wantOutput(t, c, "out", want)
	for task := range 3 {
		wantOutput(t, c, fmt.Sprint("count.", task), strings.Repeat("x\n", rounds()))
	}
}

// hasNoDisk: the $TMPDIR of the nodes is in memory, where the job has no room for images. It is requeued and loses
// a node, and its image exists once.
func hasNoDisk(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, `#!/bin/bash
srun sh -c 'yes | dd bs=150M count=1 iflag=fullblock status=none | { head -c 1M >/dev/null; pause $SLURM_PROCID; wc -c; }'
`, "--nodes=3", "--ntasks-per-node=1", "--lam-spares=1", "--mem=450", "--output=out")
	c.AwaitFile("at.0", limit)
	c.AwaitFile("at.1", limit)
	step := ".lam/*/script/"
	first := glob(t, c, step+"nodes.*")
	c.Control("requeue", id)
	c.Await(id, limit, "RUNNING")
	c.AwaitText("out", "from checkpoint", limit)
	stored := slices.Max(glob(t, c, step+"cluster/*/COMMITTED"))
	pages := filepath.Base(filepath.Dir(stored)) + "/pod1/*.pages"
	c.AwaitFile(step+"nodes.*/"+c.Nodes[2]+"/jobs/*/"+pages, limit) // the spare's replica
	for _, held := range glob(t, c, step+"nodes.*/*/jobs/*/"+pages) {
		a, err1 := os.Stat(held)
		b, err2 := os.Stat(filepath.Join(filepath.Dir(stored), "pod1", filepath.Base(held)))
		if err := errors.Join(err1, err2); err != nil || !os.SameFile(a, b) {
			t.Errorf("%s is no link: %v", held, err)
		}
	}
	c.PowerOff(c.Nodes[1])
	c.AwaitText("out", "recovered", limit)
	if now := glob(t, c, step+"nodes.*"); len(first) != 1 || len(now) != 1 || first[0] == now[0] {
		t.Errorf("the first run had %v, and the second has %v", first, now)
	}
	write(t, c, "go.0", "")
	write(t, c, "go.1", "")
	c.Await(id, limit, "COMPLETED")
	wantOutput(t, c, "out", strings.Repeat(fmt.Sprintln(149<<20), 2))
	if left := glob(t, c, ".lam/*/*"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// readsOwnOutput: what a script has printed is in the job's output file by its next line.
func readsOwnOutput(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, `#!/bin/bash
for i in {1..20}; do echo printed; mapfile lines <out; echo "read ${lines[-1]%?}" >>out; done
`, "--nodes=2", "--output=out")
	c.Await(id, limit, "COMPLETED")
	wantOutput(t, c, "out", strings.Repeat("printed\nread printed\n", 20))
}

// getsSignals: scancel reaches the script, and the tasks on another node.
func getsSignals(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, `#!/bin/bash
trap 'echo script HUP' HUP
trap 'echo script TERM; exit' TERM
srun -r1 -N1 -n1 bash -c 'once() { trap "" HUP; echo task HUP; exit 0; }; trap once HUP; sleep 1000 >&- 2>&- & touch ready; wait'
while :; do sleep 0.2 & wait; done
`, "--nodes=2", "--output=out")
	c.AwaitFile("ready", limit)
	c.Until(id, limit, "signalled", func(map[string]string) bool { // lam may not listen yet
		must(t, c.Command("scancel", "--signal=HUP", id).Run())
		return strings.Contains(read(t, c, "out"), "task HUP")
	})
	must(t, c.Command("scancel", "--batch", "--signal=HUP", id).Run())
	c.AwaitText("out", "script HUP", limit)
	c.Cancel(id)
	c.Await(id, limit, "CANCELLED")
	wantOutput(t, c, "out", "task HUP\nscript HUP\nscript TERM\n")
}

const pausing = "#!/bin/bash\necho before | tee -a log\npause here\necho after\ncat log\nexit 75\n"

// isRequeued returns a story in which a job loses a node that it cannot replace, and Slurm does nothing.
func isRequeued(lost int, flags ...string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		id := c.SubmitBy([]string{"lam", "sbatch"}, pausing, append(flags, "--no-kill", "--output=out", slurmtest.On(c.Nodes[:len(c.Nodes)-1]))...)
		c.AwaitFile("at.here", limit)
		c.PowerOff(c.Nodes[lost])
		c.Await(id, limit, "PENDING")
		write(t, c, "go.here", "")
		c.Leave(id, c.Nodes[lost])
		if job := c.Await(id, limit, "FAILED"); job["ExitCode"] != "75:0" {
			t.Errorf("exit code %s", job["ExitCode"])
		}
		wantOutput(t, c, "out", "before\nafter\nbefore\n")
	}
}

// isSuspended: the job is suspended beyond its first time limit, and one node is resumed late.
func isSuspended(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch"}, pausing, "--time=2", "--lam-interval=1s", "--output=out", slurmtest.On(c.Nodes))
	c.AwaitText(".lam/slurm-lam-"+id+"/script/step.json", `"marks": {`, limit)
	c.Control("suspend", id)
	time.Sleep(2 * time.Minute)
	thaw := c.Freeze(c.Nodes[len(c.Nodes)-1])
	c.Control("resume", id)
	time.Sleep(15 * time.Second)
	thaw()
	write(t, c, "go.here", "")
	wantUndisturbed(t, c, c.Await(id, limit, "FAILED"), "out", "before\nafter\nbefore\n")
}

// takesTurns: a job of lam sbatch and one of lam srun share their nodes, and take checkpoints all the time.
func takesTurns(t *testing.T, c *slurmtest.Cluster) {
	flags := []string{"--partition=gang", "--exclusive", "--mem=2000", "--output=%j", slurmtest.On(c.Nodes)}
	env := []string{"env", "LAM_CKPT_INTERVAL=200ms", "LAM_BATCH_INTERVAL=1s", "LAM_BATCH_SPARES=1"}
	ids := []string{
		c.SubmitBy(append(env, "lam", "sbatch"), "#!/bin/sh\npause one && echo done\n", flags...),
		c.SubmitBy(append(env, "sbatch"), "#!/bin/sh\nlam srun pause two && echo done\n", flags...),
	}
	for i := range 8 {
		c.Await(ids[i%2], limit, "SUSPENDED")
	}
	write(t, c, "go.one", "")
	write(t, c, "go.two", "")
	for _, id := range ids {
		wantUndisturbed(t, c, c.Await(id, limit, "COMPLETED"), id, "done\n")
	}
}

func wantUndisturbed(t *testing.T, c *slurmtest.Cluster, job map[string]string, output, want string) {
	t.Helper()
	if said := wantOutput(t, c, output, want); job["Restarts"] != "0" || strings.Contains(said, "recover") {
		t.Errorf("%s restarts:\n%s", job["Restarts"], said)
	}
}

var message = regexp.MustCompile(`^(lam: |` + slurm.Notice + `)`)

// wantOutput compares a file without the messages of lam and Slurm, and returns those.
func wantOutput(t *testing.T, c *slurmtest.Cluster, name, want string) (said string) {
	t.Helper()
	var got strings.Builder
	for line := range strings.Lines(read(t, c, name)) {
		if message.MatchString(line) {
			said += line
		} else {
			got.WriteString(line)
		}
	}
	if got.String() != want {
		t.Errorf("%s has %d bytes, want %d: %s\n%s", name, got.Len(), len(want), progtest.Difference(want, got.String()), said)
	}
	return said
}

func glob(t *testing.T, c *slurmtest.Cluster, pattern string) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(c.Dir, pattern))
	must(t, err)
	return found
}

func read(t *testing.T, c *slurmtest.Cluster, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(c.Dir, name))
	must(t, err)
	return string(text)
}

func write(t *testing.T, c *slurmtest.Cluster, name, text string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o644))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
