package script_test

import (
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestCommandsOfAScript covers the commands by which a script reaches its own nodes and steps.
func TestCommandsOfAScript(t *testing.T) {
	tier.Site(t)
	spare := story("spare", tasksBesideSpare)
	spare.Nodes = 3
	staged := onTwoNodes(story("nodes-staging", staging))
	staged.Leaves = `/tmp/stage\..*` // on the node of the first run
	stories := slurmtest.Sample(t, 3, spare, story("steps", ownSteps), story("staging", staging), story("below-batch", mpirunBelowBatch),
		onTwoNodes(story("nodes-steps", ownSteps)), staged, onTwoNodes(story("module", slurmAsModule)), onTwoNodes(story("no-path", withoutPath)))
	run(t, slurmtest.StartSite(t, 4, "KillWait=60"), stories...)
}

func (s site) testdata(name string) string {
	s.t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

func ownSteps(s site) {
	s.write("job", s.testdata("steps.sh"))
	for name, sbatch := range map[string][]string{"plain": {"sbatch"}, "out": {"lam", "sbatch"}} {
		s.ends(s.SubmitBy(sbatch, "", "--output="+name, slurmtest.On(s.Nodes), "job"), "COMPLETED")
	}
	s.want("out", s.raw("plain"))
}

// staging runs on nodes without sshd, so nothing arrives that leaves the job.
func staging(s site) {
	id := s.submit(s.testdata("staging.sh"))
	s.Until(id, limit, "staged", func(job map[string]string) bool {
		return strings.Contains(s.raw("out"), "before") || job["JobState"] == "FAILED"
	})
	if s.want("out", "before\n"); s.t.Failed() {
		return
	}
	s.Control("requeue", id)
	s.resumes(id)
	s.want("out", "before\ninput old-scp parallel path pdsh rsync scp sftp\n3\nhostname other.invalid\n")
}

func tasksBesideSpare(s site) {
	const tasks = " printenv SLURM_PROCID | sort | xargs\n"
	for _, c := range []struct{ sbatch, script, want string }{
		{"lam sbatch --lam-spares=1 -n4", "srun", "0 1 2 3\n"},
		{"lam sbatch --lam-spares=1 --ntasks-per-node=1", "srun", "0 1\n"},
		{"lam sbatch --lam-spares=1 --ntasks-per-node=1 -n3", "srun", "0 1 2\n"},
		{"sbatch", "#SBATCH --ntasks=3 --ntasks-per-node=1\neval \"$(lam protect --lam-spares=1)\"\nsrun", "0 1 2\n"},
		{"sbatch -n4", "lam srun --lam-spares=1", "0 1 2 3\n"},
	} {
		s.shell("rm -f out")
		s.Await(s.SubmitBy(strings.Fields(c.sbatch), "#!/bin/bash\n"+c.script+tasks, "--nodes=3", "--output=out"), limit, "COMPLETED")
		s.want("out", c.want)
		if strings.Contains(s.raw("out"), "tasks share") == (c.want == "0 1\n") {
			s.t.Errorf("%s: wrong about crowded nodes:\n%s", c.sbatch, s.raw("out"))
		}
	}
}

// slurmAsModule has a job whose own PATH does not lead to Slurm.
func slurmAsModule(s site) {
	s.ends(s.submit("#!/bin/bash\necho $PATH\n", "--export=PATH=/nowhere"), "COMPLETED")
	if !strings.HasSuffix(s.raw("out"), "/nowhere\n") {
		s.t.Error("the script has another PATH")
	}
}

// withoutPath has a job that Slurm gives no PATH, so that its shell's default applies.
func withoutPath(s site) {
	const text = "#!/bin/bash -e\necho $PATH; srun /bin/true; env | grep -c ^PATH= || true\n"
	s.Await(s.Submit(text, "--export=NIL", "--output=plain", slurmtest.On(s.Nodes)), limit, "COMPLETED")
	s.ends(s.submit(text, "--export=NIL"), "COMPLETED")
	s.want("out", s.raw("plain"))
}

// mpirunBelowBatch checks that the ranks of lampause's mpirun are in the program's own process tree.
func mpirunBelowBatch(s site) {
	progtest.NeedMPI(s.t)
	s.write("job", "readlink /proc/self/ns/pid\nmpirun -n 3 readlink /proc/self/ns/pid\n")
	if got := s.shell("lam batch sh job | uniq -c"); !strings.Contains(got, " 4 pid:") {
		s.t.Errorf("want one namespace:\n%s", got)
	}
}
