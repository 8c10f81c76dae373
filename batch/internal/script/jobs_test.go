package script_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestGetBack follows jobs from their submission to lam clean.
func TestGetBack(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 2, story("memory", outOfMemory), story("task", resumedTask), story("protect", resumedProtect),
		story("srun", resumedSrun), story("wrappers", wrappers), story("no-request", withoutRequest),
		story("no-requeue", requeueForbidden), story("limit", resumedAtLimit), onTwoNodes(story("nodes-protect", resumedProtect)))
	run(t, slurmtest.StartSite(t, 3, "KillWait=60"), stories...)
}

// TestSlurm26 has jobs resume, and take orders, under the Slurm of Debian's unstable.
func TestSlurm26(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 2, story("array", orderedArray), story("srun", resumedSrun), story("no-requeue", requeueForbidden),
		story("limit", resumedAtLimit), story("wrap", wrapsOneWord), onTwoNodes(story("nodes-protect", resumedProtect)), onTwoNodes(story("nodes", ordered)))
	run(t, slurmtest.Slurm26.StartSite(t, 3, "KillWait=60"), append(stories, story("share", resumedInShare))...)
}

// resumedInShare: a resumed job takes its whole node only if the first has.
func resumedInShare(s site) {
	s.write("job", "#!/bin/bash\neval \"$(lam protect)\"\n"+waiting)
	for _, option := range []string{"--ntasks=1", "--exclusive"} {
		id := s.SubmitBy([]string{"sbatch", "--output=out" + option, option, slurmtest.On(s.Nodes)}, "", "job")
		s.AwaitText("out"+option, "before", limit)
		want := s.Job(id)["Exclusive"]
		s.abandon(id, "out"+option, "before")
		next := s.resume(id, "--hold")
		if got := s.Job(next)["Exclusive"]; got != want || (got == "NO") == (option == "--exclusive") {
			s.t.Errorf("%s: Exclusive=%s, want %s", option, got, want)
		}
		s.Cancel(next)
		s.says("lam clean --remove "+id, "removed")
	}
}

func wrapsOneWord(s site) {
	s.ends(s.SubmitBy([]string{"lam", "sbatch", "--output=out", slurmtest.On(s.Nodes), "--wrap", "true"}, ""), "COMPLETED")
}

// TestOrders gives orders to jobs from outside of their nodes.
func TestOrders(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 2, story("one-node", ordered), onTwoNodes(story("nodes", ordered)), story("array", orderedArray))
	run(t, slurmtest.StartSite(t, 3, "KillWait=60"), stories...)
}

func ordered(s site) {
	s.write("job", "#!/bin/bash\n#SBATCH --no-requeue\nexec 3<>state\nuntil [ -e $PWD.go ]; do date +%N >&3; sleep 0.02; done &\n"+waiting)
	id := s.SubmitBy([]string{"lam", "sbatch", "--output=out", "--lam-interval=1-00:00:00", slurmtest.On(s.Nodes)}, "", "job")
	s.AwaitText("out", "before", limit)
	s.says("cd /; lam checkpoint "+id, "job "+id+`: epoch \d+ committed`, "exit 0")
	s.says("cd /; lam vacate "+id+"; lam job "+id, "`lam resume "+id+"` continues it", "STORED.*exit code 75")
	s.says("lam resume "+id+" --test-only 2>&1 | grep -c edited", "^0\n")
	next := s.resume(id)
	s.AwaitText("out", "from checkpoint", limit)
	s.says("lam vacate "+next+"; lam resume "+id+" --test-only 2>&1 | grep -c edited", "is stored", "\n0\n")
	s.write("job", "#!/bin/bash\necho new\n")
	s.says("lam resume "+id+" --test-only", "/job has been edited")
	s.release()
	s.ends(s.resume(id), "COMPLETED")
	s.want("out", "before\nafter\n")
	s.says("lam aside "+id, `^ID .*\nexit 0`)
}

func orderedArray(s site) {
	id := s.submit("#!/bin/bash\n#SBATCH --array=1-3%1\n"+waiting, "--output=out.%a")
	s.AwaitText("out.1", "before", limit)
	s.says("lam checkpoint "+id, "job "+id+"_1: epoch", "have not started are left", "exit 0")
	s.says("lam vacate "+id+"_1", "`lam resume "+id+"_1`", "exit 0")
	s.AwaitText("out.2", "before", limit)
	s.says("lam checkpoint "+id+"_3", "it is QUEUED", "exit 70")
	s.says("lam kill "+id+" && squeue -h -j "+id+" | wc -l", "^0\nexit 0")
	s.says("lam kill "+id, "none of its tasks runs", "exit 70")
	s.says("lam resume "+id, "such as "+id+"_1", "exit 64")
	s.says("lam job "+id, "_1 +sbatch +STORED", "_2 +sbatch +CANCELLED")
	s.says("lam clean --remove "+id+" >/dev/null; lam job "+id+"_1", "note +its checkpoints were removed")
}

// says runs a command line, whose output and exit status have to match patterns.
func (s site) says(line string, patterns ...string) {
	s.t.Helper()
	out := s.shell(line)
	for _, p := range patterns {
		if !regexp.MustCompile(p).MatchString(out) {
			s.t.Fatalf("%s: no match for %s in\n%s", line, p, out)
		}
	}
}

func (s site) look(id string) (j catalog.Job) {
	s.t.Helper()
	out := s.shell("cd /; lam job -o json " + id)
	if err := json.Unmarshal([]byte(strings.TrimSuffix(out, "exit 0")), &j); err != nil {
		s.t.Fatal(out)
	}
	return j
}

func (s site) resume(id string, options ...string) string {
	s.t.Helper()
	return s.SubmitBy([]string{"env", "--chdir=/", "lam", "resume", id}, "", options...)
}

// abandon stores a job once a file has some text, and cancels it in the queue.
func (s site) abandon(id, file, text string) {
	s.t.Helper()
	s.AwaitText(file, text, limit)
	s.Until(id, limit, "recorded", func(map[string]string) bool { return strings.Contains(s.shell("lam job "+id), "\nRuns") })
	s.Control("requeuehold", id)
	s.Await(id, limit, "PENDING")
	s.Cancel(id)
}

func outOfMemory(s site) {
	s.write("job", "#!/bin/bash -e\n#SBATCH --mem-per-cpu=200M --hold\n"+waiting+"dd if=/dev/zero of=/dev/null bs=400M count=1 status=none\necho $1 | tee -a result\n")
	id := s.SubmitBy([]string{"lam", "sbatch", "--lam-interval=3s"}, "", "job", "solved")
	s.says("rm job; cd /; lam jobs", id+" +job +QUEUED")
	s.Control("release", id)
	s.Until(id, limit, "protected", func(map[string]string) bool { return s.look(id).Protected == "YES" })
	s.says("lam resume "+id, "is running", "exit 64")
	s.says("lam clean --remove "+id, "kept: job "+id+" is running", "exit 1")
	s.release()
	s.Await(id, limit, "OUT_OF_MEMORY", "FAILED")
	s.says("cd /; lam job "+id, "STORED.*exit code 137", "kept until", "lack of memory")
	s.says("lam clean "+id, `\.lampause-.* removable`)

	next := s.resume(id, "--mem=2G", "--hold")
	s.says("lam resume "+id, "job "+next+" is queued", "exit 64")
	s.Control("release", next)
	s.ends(next, "COMPLETED")
	s.want("slurm-"+next+".out", "before\nafter\nsolved\n")
	s.want("result", "solved\n")
	if j := s.look(next); j.ID != id || j.State != catalog.Done || j.Runs != 2 || j.Computed == 0 || j.Cost == 0 {
		s.t.Errorf("%+v", j)
	}
	s.says("lam clean --remove "+id, "nothing to clean")
}

// resumedTask resumes one task of an array twice, and removes another.
func resumedTask(s site) {
	id := s.submit("#!/bin/bash\n#SBATCH --array=2-3%1 --export=NONE --hold\n"+waiting+"echo $SLURM_ARRAY_TASK_ID\n", "--output=out.%a")
	s.says("lam job "+id+"; lam job "+id+"_3", "2 tasks have not started", "job "+id+`_3.*\s+state +QUEUED`)
	s.Control("release", id)
	s.abandon(id+"_2", "out.2", "before")
	s.abandon(id+"_3", "out.3", "before")
	s.says("lam job "+id+"; lam resume "+id, "_2 +sbatch +STORED", "name one task")
	s.says(": >out.3; lam clean --remove "+id+"_3", "kept: output that .*out.3 lacks", "exit 1")
	left := s.look(id + "_2").Left
	s.says("cd /; lam clean --remove "+id+"_2; ls -d "+strings.Join(left, " ")+" 2>/dev/null", `\.lampause-.* removed\nexit 2`)
	next := s.resume(id+"_3", "--mem=1500M") + "_3"
	s.abandon(next, "out.3", "from checkpoint")
	s.release()
	next = s.resume(next)
	s.ends(next, "COMPLETED")
	s.want("out.3", "before\nafter\n3\n")
	s.says("scontrol show job "+next, "MinMemoryNode=1500M", "JobName=sbatch")
}

func resumedProtect(s site) {
	s.write("job", "#!/bin/bash\neval \"$(lam protect)\"\n"+waiting)
	id := s.SubmitBy([]string{"sbatch", "--output=out", "--time=77", slurmtest.On(s.Nodes)}, "", "job")
	s.abandon(id, "out", "before")
	next := s.resume("slurm-lam-" + id)
	s.resumes(next)
	s.want("out", "before\nafter\n")
	s.says("scontrol show job "+next, "TimeLimit=01:17:00", "JobName=job", fmt.Sprint("NumNodes=", len(s.Nodes)))
}

func resumedSrun(s site) {
	s.write("program", "#!/bin/bash\n"+waiting)
	s.write("job", "#!/bin/bash\nlam srun ./program\necho \"$1\" $MINE\n")
	id := s.SubmitBy([]string{"env", "MINE=mine", "sbatch", "--output=out"}, "", "job", "a  \xff")
	s.abandon(id, "out", "before")
	s.says("cd /; lam jobs", id+" .*STORED.*never resumed: .*program")
	s.release()
	s.Await(s.resume(id), limit, "COMPLETED")
	s.want("out", "before\nafter\na  \xff mine\n")
	s.says("cat out; lam clean --remove "+id+"; lam job "+id+"; ls .lam", "from checkpoint", "DONE", "runs +2", "exit 2")
}

// withoutRequest has a job as releases have stored it.
func withoutRequest(s site) {
	id := s.SubmitBy([]string{"env", "LAM_BATCH_INDEX=/proc/unwritable", "lam", "sbatch", "--output=out"}, "#!/bin/bash\n"+waiting)
	s.abandon(id, "out", "before")
	s.says("rm .lam/*/.request.json; cd /; lam job "+id, "no batch job")
	s.resumes(s.resume(id, "--lam-dir="+s.Dir+"/.lam", "--output=out"))
	s.want("out", "before\nafter\n")
}

// requeueForbidden has a job that crosses its time limit in a successor.
func requeueForbidden(s site) {
	id := s.submit("#!/bin/bash\n"+waiting, "--time=10", "--lam-margin=588s", "--lam-interval=1s")
	s.AwaitFile(".lam/*/*/*/COMMITTED", limit)
	s.Control("update", "JobId="+id, "Requeue=0")
	s.AwaitText("out", "from checkpoint", limit)
	s.release()
	j := s.look(id)
	if j.Current() == id {
		s.t.Errorf("no successor: %+v", j)
	}
	s.ends(j.Current(), "COMPLETED")
	s.want("out", "before\nafter\n")
}

func resumedAtLimit(s site) {
	id := s.submit("#!/bin/bash\n"+waiting, "--time=10", "--lam-margin=597s", "--lam-max-runs=1")
	s.Await(id, limit, "FAILED")
	s.says("lam job "+id, "STORED.*exit code 75", "--lam-max-runs")
	s.resumes(s.resume(id, "--lam-margin=1m"))
	s.want("out", "before\nafter\n")
}

func wrappers(s site) {
	s.shell("mkdir user site")
	s.write("user/sbatch", "#!/bin/sh\n[ ${#DEPTH} -lt 3 ] && DEPTH=x$DEPTH exec lam sbatch \"$@\"\n")
	s.write("site/sbatch", "#!/bin/sh\ncase $* in *--requeue*) exit 1;; esac\nPATH=${PATH#*:} exec sbatch \"$@\"\n")
	s.write("job", "#!/bin/sh\n#SBATCH --no-requeue -W -o out "+slurmtest.On(s.Nodes)+"\necho $LAM_SCRIPT $LAM_SBATCH $1\n")
	s.says("PATH=$PWD/user:$PATH sbatch job -x; cat out", `^lam: --no-requeue is overridden.*\nSubmitted batch job \d+\n1 -x\n`)
	s.says("PATH=$PWD/site:$PATH lam sbatch <job; cat out", `refuses --requeue.*\nSubmitted batch job \d+\n1\n`)
	s.says("script -qec 'lam sbatch job' /dev/null", `will be checkpointed into .*\.lam every 10m`, "exit 0")
}
