package script_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

const limit = 5 * time.Minute

// site is a Slurm with lam, as one story sees it.
type site struct {
	*slurmtest.Cluster
	t *testing.T
}

func story(name string, tell func(site)) slurmtest.Story {
	return slurmtest.Story{Name: name, Nodes: 1, Tell: func(t *testing.T, c *slurmtest.Cluster) {
		s := site{c, t}
		defer func() {
			if t.Failed() {
				t.Log(s.raw("out"))
			}
		}()
		tell(s)
	}}
}

func onTwoNodes(s slurmtest.Story) slurmtest.Story {
	s.Nodes = 2
	return s
}

func run(t *testing.T, c *slurmtest.Cluster, stories ...slurmtest.Story) {
	t.Helper()
	if err := progtest.Programs(t.Context(), "../../..", c.Dir); err != nil {
		t.Fatal(err)
	}
	c.Beside(t, stories...)
}

// TestOnSlurm covers submission and signals. Package test/scripts has the faults of real scripts.
func TestOnSlurm(t *testing.T) {
	tier.Site(t)
	stories := []slurmtest.Story{
		story("refusals", refusals), story("signals", signals), story("successor", successor), story("any-srun", anySrun),
		story("eval", firstLine("#!/bin/bash\n#SBATCH --job-name=j\nset -eu\neval \"$(lam protect --lam-interval=1h)\"\n")),
		story("forms", forms), story("own-requeue", ownRequeue), story("warning", warning), story("grace", grace),
		story("shebang", firstLine("#!/usr/bin/env -S lam protect --lam-interval=1h sh -e\n")), story("new-job", newJob), story("boundary", boundary),
		story("inherited", inherited), onTwoNodes(story("nodes-signals", signals)), onTwoNodes(story("nodes-successor", successor)),
		onTwoNodes(story("nodes-srun", anySrun)), onTwoNodes(story("nodes-own-requeue", ownRequeue)), onTwoNodes(story("nodes-grace", grace)),
	}
	stories = slurmtest.Sample(t, 5, stories...)
	run(t, slurmtest.StartSite(t, 5, "KillWait=60", "PartitionName=grace Nodes=ALL PriorityTier=1 GraceTime=3600"), stories...)
}

// TestAllProcessesSignalled runs where Slurm sends SIGTERM to every process of a job.
func TestAllProcessesSignalled(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 1, story("requeue", survivesTerm), story("signals", signals))
	run(t, slurmtest.Start(t, "KillWait=60"), stories...)
}

func (s site) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o755); err != nil {
		s.t.Fatal(err)
	}
}

func (s site) raw(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.Dir, name))
	return string(text)
}

var messages = regexp.MustCompile(`(?m)^((lam: |` + slurm.Notice + `).*|Terminated)\n`)

func (s site) want(name, want string) {
	s.t.Helper()
	if got := s.raw(name); messages.ReplaceAllString(got, "") != want {
		s.t.Errorf("%s:\n%s\nwant:\n%s", name, got, want)
	}
}

func (s site) submit(text string, options ...string) string {
	s.t.Helper()
	return s.SubmitBy([]string{"lam", "sbatch", "--output=out", slurmtest.On(s.Nodes)}, text, options...)
}

// shell returns the output and exit status of a command line.
func (s site) shell(line string) string {
	cmd := s.Command("bash", "-c", line)
	out, _ := cmd.CombinedOutput()
	return fmt.Sprintf("%sexit %d", out, cmd.ProcessState.ExitCode())
}

// ends waits for the end of a job, which has to leave no checkpoints.
func (s site) ends(id, state string) {
	s.t.Helper()
	s.Await(id, limit, state)
	if _, err := os.Stat(filepath.Join(s.Dir, ".lam")); err == nil {
		s.t.Errorf("left behind:\n%s", s.shell("find .lam"))
	}
}

// waiting is the body of a script that prints two lines, and waits between them for release.
const waiting = "echo before\nuntil [ -e $PWD.go ]; do sleep 0.2; done\necho after\n"

func (s site) release() { s.write("../"+filepath.Base(s.Dir)+".go", "") }

// resumes lets a job with the body waiting end in its second run.
func (s site) resumes(id string) {
	s.t.Helper()
	s.Until(id, limit, "resumed", func(map[string]string) bool { return strings.Contains(s.raw("out"), "from checkpoint") })
	s.release()
	s.ends(id, "COMPLETED")
}

// awaitStep waits until the step that receives signals is ready.
func (s site) awaitStep(id string) {
	s.t.Helper()
	s.Until(id, limit, "with a step", func(map[string]string) bool {
		procs, _ := filepath.Glob("/proc/[0-9]*")
		return slices.ContainsFunc(procs, func(dir string) bool {
			if cwd, _ := os.Readlink(dir + "/cwd"); cwd != s.Dir {
				return false
			}
			argv, _ := os.ReadFile(dir + "/cmdline")
			status, _ := os.ReadFile(dir + "/status")
			return strings.HasPrefix(string(argv), "/bin/sh\x00-c\x00for s") && catchesTerm.Match(status)
		})
	})
}

var catchesTerm = regexp.MustCompile(`SigCgt:\t\w+[4-7c-f]\w{3}\n`)

// same compares a command line under sbatch and under lam sbatch.
func (s site) same(line, options string) string {
	s.t.Helper()
	want := s.shell(strings.ReplaceAll(line, "SUBMIT", "sbatch "+options))
	if got := s.shell(strings.ReplaceAll(line, "SUBMIT", "lam sbatch "+options)); got != want {
		s.t.Errorf("%s:\n%s\nwant:\n%s", line, got, want)
	}
	return want
}

func refusals(s site) {
	for name, text := range map[string]string{
		"good": "#!/bin/sh\n", "empty": "", "bare": "echo\n", "dos": "#!/bin/sh\r\necho\r\n", "directive": "#!/bin/sh\n\n#SBATCH --comment='open\n",
	} {
		s.write(name, text)
	}
	for _, args := range []string{
		"missing", "empty", "bare", "dos", "directive", "<bare", "-p none good", "--time soon good", "--bogus=1 good", "--wrap=true good", "-N 99 -w none good",
	} {
		if out := s.same("SUBMIT "+args, ""); strings.HasSuffix(out, "exit 0") {
			s.t.Errorf("sbatch accepts %s", args)
		}
	}
	for _, args := range []string{"--lam-intervall=1s good", "--lam-interval soon good", "--lam-spares=-1 good", "-n1 : -n1 good"} {
		if out := s.shell("lam sbatch " + args); !strings.HasSuffix(out, "exit 64") {
			s.t.Errorf("%s: %s", args, out)
		}
	}
}

func forms(s site) {
	s.write("my job", `#!/bin/bash -l
#SBATCH --ntasks=2
printf '<%s>' "${0##*/}" "$@" "$SLURM_JOB_NAME" "$PWD" "$LINENO" "$MINE" "$SLURM_ARRAY_TASK_ID" "$((SLURM_TASK_PID - $$))" "$(umask)"
shopt login_shell; type -t mine; ulimit -n; cksum <"$0"; grep SigIgn /proc/self/status
compgen -e SLURM | grep -vx SLURM_THREADS
scontrol show job $SLURM_JOB_ID | grep Command= | uniq
exit 3`)
	s.write("perl", "#!/usr/bin/perl -l\nprint for @ARGV, __LINE__;\n")
	for _, line := range []string{
		`mine() { :; }; export -f mine; MINE=1 SUBMIT 'my job' "it's" '' $'\xff\n' --lam-dir`,
		`mkdir -p sub; MINE=1 SUBMIT --export NONE -D sub --array=4 "$PWD/my job"`,
		`SUBMIT <'my job'`,
		`SUBMIT --wrap 'echo $SLURM_JOB_NAME; kill -USR1 $$'`,
		`SUBMIT perl -x`,
	} {
		out := s.same("rm -f out; "+line+" >/dev/null; echo $?; cat out", "-W -o $PWD/out "+slurmtest.On(s.Nodes))
		if !strings.HasSuffix(out, "exit 0") {
			s.t.Errorf("%s did not run: %s", line, out)
		}
	}
}

func firstLine(head string) func(site) {
	return func(s site) {
		s.write("job", head+waiting+`echo "$@"`)
		id := s.SubmitBy([]string{"sbatch", "--output=out"}, "", "job", "it's  one", "-c")
		s.AwaitText("out", "before", limit)
		s.Control("requeue", id)
		s.resumes(id)
		s.want("out", "before\nafter\nit's  one -c\n")
	}
}

func signals(s site) {
	s.write("task", "#!/bin/bash\ntrap 'echo task USR2' USR2\ntrap 'echo TERM >>ended; exit' TERM\necho ready\nwhile :; do sleep 0.1 & wait; done\n")
	id := s.submit(`#!/bin/bash
trap 'echo USR1' USR1
trap 'wait; echo TERM; exit' TERM
trap 'echo EXIT' EXIT
srun -n1 ./task &
while :; do wait; done
`)
	s.AwaitText("out", "ready", limit)
	s.shell("scancel --batch --signal=USR1 " + id)
	s.AwaitText("out", "USR1", limit)
	s.awaitStep(id)
	s.shell("scancel --signal=USR2 " + id)
	s.AwaitText("out", "USR2", limit)
	s.Cancel(id)
	s.ends(id, "CANCELLED")
	s.want("out", "ready\nUSR1\ntask USR2\nTERM\nEXIT\n")
	if strings.Contains(s.Control("show", "config"), "proctrack/cgroup") { // elsewhere srun gets SIGTERM too, and kills its task
		s.want("ended", "TERM\n")
	}
}

// successor compares the environment of a job that a script submits.
func successor(s site) {
	s.write("first", "#!/bin/bash\nexport FI_TCP_IFACE=mine PATH=/more:$PATH\nsqueue -h -j $SLURM_JOB_ID -o %T\n"+
		"sbatch --parsable -w $SLURMD_NODENAME -d afterok:$SLURM_JOB_ID -o env --wrap 'env | sort' >next\n")
	var envs []string
	for _, sbatch := range [][]string{{"sbatch"}, {"lam", "sbatch"}} {
		s.ends(s.SubmitBy(sbatch, "", "--output=out", slurmtest.On(s.Nodes), "first"), "COMPLETED")
		s.want("out", "RUNNING\n")
		s.Await(strings.TrimSpace(s.raw("next")), limit, "COMPLETED")
		envs = append(envs, regexp.MustCompile(`\d+`).ReplaceAllString(s.raw("env"), "N"))
	}
	if envs[0] != envs[1] || !strings.Contains(envs[0], "FI_TCP_IFACE=mine") {
		s.t.Errorf("environment:\n%s\nwant:\n%s", envs[1], envs[0])
	}
}

func anySrun(s site) {
	s.shell(`mkdir other; cp "$(command -v srun)" other`)
	s.ends(s.submit(`#!/bin/bash
inside() { [ "$("$@" readlink /proc/self/ns/pid)" = "$(readlink /proc/self/ns/pid)" ] && echo inside; }
inside srun -n1
inside lam batch
PATH=/usr/bin:/bin
inside srun -n1
inside /usr/bin/srun -n1
other/srun touch escaped || echo refused
`), "COMPLETED")
	s.want("out", "inside\ninside\ninside\ninside\nrefused\n")
	if !strings.Contains(s.raw("out"), "lam cannot protect this srun") {
		s.t.Error("no reason for the refusal")
	}
}

func ownRequeue(s site) {
	id := s.submit(`#!/bin/bash
echo run ${SLURM_RESTART_COUNT:-0} >>log
if [ -z "$SLURM_RESTART_COUNT" ]; then
	scontrol requeue $SLURM_JOB_ID
	sleep 1000
fi
`)
	s.ends(id, "COMPLETED")
	s.want("log", "run 0\nrun 1\n")
}

func warning(s site) {
	// The limit is lowered only once the trap is set.
	text := "#!/bin/bash\n#SBATCH --time=600 --signal=B:USR1@3600\ntrap 'echo gives up; exit' USR1\n" + waiting
	id := s.submit(text, "--lam-pass-warning")
	s.AwaitText("out", "before", limit)
	s.Control("update", "JobId="+id, "TimeLimit=30")
	s.ends(id, "COMPLETED")
	s.want("out", "before\ngives up\n")

	id = s.submit(text, "--output=spared")
	s.AwaitText("spared", "before", limit)
	s.Control("update", "JobId="+id, "TimeLimit=30")
	s.AwaitText("spared", "is not passed on", limit)
	s.release()
	s.ends(id, "COMPLETED")
	s.want("spared", "before\nafter\n")
}

// grace is a preemption that only steps are told of.
func grace(s site) {
	id := s.submit("#!/bin/bash\n"+waiting, "--partition=grace", "--time=600", "--lam-margin=2h")
	s.awaitStep(id)
	s.AwaitText("out", "before", limit)
	s.Await(s.Submit("#!/bin/sh\n", "--partition=urgent", "--exclusive", "--output=/dev/null"), limit, "COMPLETED")
	s.resumes(id)
	s.want("out", "before\nafter\n")
}

// newJob resumes the checkpoint of a job that is over.
func newJob(s site) {
	id := s.submit("#!/bin/bash\n" + waiting)
	s.AwaitText("out", "before", limit)
	s.Control("requeuehold", id)
	s.Await(id, limit, "PENDING")
	s.Cancel(id)
	again := []string{"env", "LAM_BATCH_JOB=slurm-lam-" + id, "lam", "sbatch", "--export=NONE"}
	s.Await(s.SubmitBy(again, "#!/bin/bash\necho other\n", "--output=refused"), limit, "FAILED")
	s.AwaitText("refused", "other commands", limit)
	s.resumes(s.SubmitBy(again, "#!/bin/bash\n#SBATCH --mem=2G\n"+waiting, "--output=out"))
	s.want("out", "before\nafter\n")
}

// boundary waits for a checkpoint that only a step can cause: the second of the schedule is a day away.
func boundary(s site) {
	id := s.submit("#!/bin/bash\nuntil [ -e $PWD.go ]; do srun -n1 sleep 2; done\n", "--lam-interval=24h")
	s.Until(id, limit, "checkpointed twice", func(map[string]string) bool {
		found, _ := filepath.Glob(s.Dir + "/.lam/*/*/*/COMMITTED")
		return len(found) > 1
	})
	s.release()
	s.ends(id, "COMPLETED")
}

// inherited submits a job by an sbatch that has no stand-in.
func inherited(s site) {
	s.shell(`mkdir other; cp "$(command -v sbatch)" other`)
	s.write("second", "#!/bin/bash\neval \"$(lam protect)\"\nsrun echo \"$0\"\n")
	s.Await(s.submit("#!/bin/bash\nother/sbatch --parsable -w $SLURMD_NODENAME -o path second >next\n"), limit, "COMPLETED")
	id := strings.TrimSpace(s.raw("next"))
	s.Await(id, limit, "COMPLETED")
	s.want("path", mask.Spool+"/.lam/slurm-lam-"+id+"/script/files/slurm_script\n")
}

// survivesTerm has a script that lives on after SIGTERM, in a state that must not be resumed.
func survivesTerm(s site) {
	id := s.submit("#!/bin/bash\ntrap 'echo TERM; hit=1' TERM\n"+waiting+"echo ${hit:-0}\n", "--lam-interval=1s")
	s.AwaitText("out", "before", limit)
	s.AwaitFile(".lam/*/*/*/COMMITTED", limit)
	s.Control("requeue", id)
	s.resumes(id)
	s.want("out", "before\nafter\n0\n")
}
