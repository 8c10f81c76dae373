package schedulers

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// afterDoctor is shell text that follows a call of lam doctor. It shows the exit status and what is left.
const afterDoctor = `
echo "status $?"; echo "files: $(ls -A)."; echo "listed: $(lam jobs --batch -o json | grep -c lam-doctor)"; echo "queued: $(%s | grep -c lam-doc)"`

// wantScreen checks that the output of lam doctor and afterDoctor has some patterns in order, and that nothing is left.
func wantScreen(t *testing.T, screen string, status int, patterns ...string) {
	t.Helper()
	t.Log("\n" + screen)
	if _, warnings, _ := strings.Cut(screen, "\nwarnings:"); regexp.MustCompile(`rolling back|recover|restart|groups`).MatchString(warnings) {
		t.Error("the warnings have messages that need no attention")
	}
	if strings.Contains(screen, "--fabric") {
		t.Error("--fabric is advised without an adapter")
	}
	rest := screen
	for _, p := range append(patterns, fmt.Sprintf(`^status %d\nfiles: \.\nlisted: 0\nqueued: 0$`, status)) {
		at := regexp.MustCompile("(?m)" + p).FindStringIndex(rest)
		if at == nil {
			t.Fatalf("the screen lacks %s", p)
		}
		rest = rest[at[1]:]
	}
}

// goodScreen returns the patterns of a site that works. plain and protected are the shapes of the jobs.
func goodScreen(plain, protected, loss string) []string {
	return []string{
		`^lam: two test jobs will run`, `^lam: protected job \S+ takes a checkpoint`,
		`^plain job +OK +` + plain, `^protected job +OK +` + protected + `: output and files equal`, `^loss of a node +` + loss,
		`^requeue +OK +it resumed`, `^latency +\w+ +[\d.]+ us .* against [\d.]+ us plain`, `^bandwidth +\w+ +[\d.]+ MB/s .* plain`,
		`^checkpoint +OK +[\d.]+ MB/s to /`, `^half a node +OK +at that rate, [\d.]+GB .*\n(warnings .*\n)?options +OK +lam `,
	}
}

// slurmLogin is the login node of a Slurm site.
type slurmLogin struct {
	*testing.T
	c *slurmtest.Cluster
}

// run runs shell text in which DOCTOR stands for lam doctor --submit on the story's nodes.
func (s slurmLogin) run(commands string) string {
	s.Helper()
	on := strings.Join(s.c.Nodes, ",")
	commands = strings.ReplaceAll(commands, "DOCTOR", fmt.Sprintf("--submit -N %d -w %s", len(s.c.Nodes), on))
	cmd := s.c.Command("timeout", "600", "bash", "-c", "exec 2>&1; export MPICC=mpicc.mpich XDG_STATE_HOME=$PWD/state; unset LAM_BATCH_INDEX; mkdir work; cd work\n"+
		commands+fmt.Sprintf(afterDoctor, "squeue -h -o '%j %Z' | grep -F $PWD"))
	out, err := cmd.Output()
	if err != nil {
		s.Errorf("%s: %v", commands, err)
	}
	return string(out)
}

// interrupt starts lam doctor, and sends it a signal once it has printed a text.
func interrupt(signal, after string) string {
	return fmt.Sprintf(`set -m; lam doctor DOCTOR -n 2 >>../log 2>&1 &
until grep -q '%s' ../log; do sleep 0.1; done; kill -%s %%1; wait %%1; status=$?
while [ %[2]s = KILL ] && [ "$(ls -A)" ]; do sleep 0.2; done; cat ../log; (exit $status)`, after, signal)
}

func slurmDoctorStories() []slurmtest.Story {
	story := func(name string, nodes int, commands string, status int, patterns ...string) slurmtest.Story {
		return slurmtest.Story{Name: name, Nodes: nodes, Tell: func(t *testing.T, c *slurmtest.Cluster) {
			wantScreen(t, slurmLogin{t, c}.run(commands), status, patterns...)
		}}
	}
	return []slurmtest.Story{
		story("three-nodes", 3, "lam doctor DOCTOR --ntasks-per-node=1 -c 2", 0,
			append(goodScreen("3 ranks on 3 nodes", "2 ranks on 2 nodes", "OK +it continued on a spare"), `^sbatch --lam-spares=1 -N 3 `)...),
		story("one-node", 1, "MPICC=mpicc.openmpi lam doctor DOCTOR -n 2 --lam-dir=new --lam-interval=1h", 0,
			append(goodScreen("2 ranks on 1 node", "2 ranks on 1 node", "warn +not tried"), `^sbatch --lam-dir=new --lam-interval=1h -N 1 `)...),
		story("srun", 2, "MPIEXEC='srun --mpi=pmi2' lam doctor DOCTOR --ntasks-per-node=1 -c 2", 0,
			goodScreen("2 ranks on 2 nodes, started by srun", "2 ranks on 2 nodes", "warn +not tried")...),
		story("one-rank", 1, "lam doctor DOCTOR", 0, `^protected job +OK +1 rank on 1 node`, `^latency +warn +not measured`),
		story("refused", 1, "lam doctor DOCTOR -p nowhere", 1, `^plain job +missing +sbatch: .*[Ii]nvalid partition`, `such as an account or a queue`),
		story("queued", 1, "lam doctor --wait 3s DOCTOR --hold", 1, `waits for this reason: JobHeldUser`, `^plain job +missing +the 3s of --wait have passed, before its script began`, `allow more time with --wait`),
		story("short-queue", 1, "lam doctor DOCTOR -p short", 1, `^plain job +missing +the batch system will not start it: Partition`, `ask for a time`),
		story("no-launcher", 1, "MPIEXEC=mpprun lam doctor DOCTOR", 1, `^plain job +missing +the launcher .* cannot be run`, `mpprun: not found`),
		story("other-launcher", 1, "MPIEXEC=mpirun.openmpi lam doctor DOCTOR -n 2", 1, `^plain job +missing +each rank has run alone`),
		story("no-memory", 1, "lam doctor DOCTOR -n 2 --mem=200M", 1, `^plain job +missing +the launcher has ended with`, `needs 512 MB of memory`),
		story("interrupted", 2, interrupt("INT", "protected job .* takes a checkpoint"), 130, `^lam: cancelling the test jobs`),
		story("interrupted-in-queue", 1, interrupt("INT", "for its next run"), 130, `^lam: cancelling the test jobs`),
		story("killed", 1, interrupt("KILL", "protected job .* runs on"), 137, `^lam: cancelling the test jobs`),

		story("unshared-directory", 1, `cd "$(mktemp -d -p /dev/shm)"; trap 'rmdir $PWD' EXIT; lam doctor DOCTOR`, 1,
			`^plain job +missing +it has ended before its script began`, `in a directory that the compute nodes share`),
		story("unshared-store", 1, "lam doctor DOCTOR --lam-dir=/tmp", 1, `^plain job +OK`, `^protected job +missing +not submitted, as n\d does not see /tmp/`),
		story("unshared-lam", 1, `own=$(mktemp -d -p /tmp); trap 'rm -r $own' EXIT; cp "$(command -v lam)" $own; $own/lam doctor DOCTOR`, 1,
			`^plain job +OK`, `^protected job +missing`, `lam does not run on n\d+: install it in a directory that the compute nodes share`),
		{Name: "firewall", Nodes: 2, Tell: func(t *testing.T, c *slurmtest.Cluster) {
			defer c.Firewall(c.Nodes[1])()
			wantScreen(t, slurmLogin{t, c}.run("lam doctor DOCTOR --ntasks-per-node=1 -c 2 --lam-ports=2000-2100"), 1,
				`^plain job +OK`, `^protected job +missing`, `reach each other at the TCP and UDP ports of --lam-ports`)
		}},
	}
}

// TestDoctorSubmitsToSlurm has lam doctor --submit judge a site that works, and sites with a fault.
func TestDoctorSubmitsToSlurm(t *testing.T) {
	tier.Site(t)
	for _, name := range []string{"mpicc.mpich", "mpicc.openmpi"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is not installed: ./run deps site", name)
		}
	}
	c := slurmtest.StartSite(t, 4)
	must(t, progtest.Programs(t.Context(), "../..", c.Dir))
	c.Beside(t, slurmtest.Sample(t, 2, slurmDoctorStories()...)...)
}

// runDoctor runs lam doctor --submit on some nodes. before is shell text.
func (j job) runDoctor(before string, nodes int) string {
	j.Helper()
	options := fmt.Sprintf(j.c.nodes, nodes, 2*nodes)
	j.sh(`cat >$GATES/launch <<'END'
#!/bin/bash
` + strings.TrimPrefix(j.c.prelude, `cd "$PBS_O_WORKDIR"; `) + `
hosts | uniq >machines; exec mpiexec.mpich -f machines -n $(wc -l <machines) "$@"
END
chmod +x $GATES/launch`)
	j.sh("setsid -f bash -c " + usertext.ShellWord("export MPICC=mpicc.mpich MPIEXEC=$GATES/launch\n"+before+"\nlam doctor --submit "+j.c.export+" "+options+
		fmt.Sprintf(afterDoctor, j.c.list)+"; touch $GATES/done") + " >$GATES/screen 2>&1")
	for range 3 { // one command may not take longer than patience
		j.sh("timeout 170 sh -c 'until [ -e $GATES/done ]; do sleep 0.3; done' || true")
	}
	return j.sh("cat $GATES/screen")
}

// proveSite has lam doctor judge a site that works.
func proveSite(j job) {
	wantScreen(j.T, j.runDoctor("", 3), 0, goodScreen("3 ranks on 3 nodes", "2 ranks on 2 nodes", "OK +it continued on a spare")...)
}

// forbidNamespaces starts a job of Grid Engine where the sysctl allows no user namespaces. That sysctl belongs to a
// user namespace, so the machine's own stays as it is.
const forbidNamespaces = `#!/bin/sh
exec unshare --map-current-user --keep-caps sh -c \
	'echo 0 >/proc/sys/user/max_user_namespaces; exec setpriv --inh-caps=-all --ambient-caps=-all sh "$@"' sh "$@"
`

// TestDoctorFindsFaultsOfGridEngine plants the faults that Grid Engine shows in its own way, or that need a starter.
func TestDoctorFindsFaultsOfGridEngine(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	c := newGridCluster(t)
	must(t, os.WriteFile(c.dir+"/bin/starter", []byte(forbidNamespaces), 0o755))
	c.asRoot(t, "qconf", "-mattr", "queue", "starter_method", c.dir+"/bin/starter", "main")
	stories := map[string]func(*story){
		"unshared-directory": func(s *story) { // the job stays in the queue, in the error state
			wantScreen(s.T, job{s, c}.runDoctor(`cd "$(mktemp -d -p /dev/shm)"`, 1), 1,
				`^plain job +missing +it has ended before its script began: .*can't`, `in a directory that the compute nodes share`)
		},
		"no-namespaces": func(s *story) {
			wantScreen(s.T, job{s, c}.runDoctor("", 1), 1,
				`^user namespaces +missing`, `^plain job +OK`, `^protected job +missing`, `^To your administrator: .*max_user_namespaces.*\(I tried n[2-5]\)`)
		},
	}
	for name, tell := range stories { // in turn, as each looks at the whole queue
		c.tell(t, map[string]func(*story){name: tell})
	}
}
