package catalog

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/test/formattest"
)

// Slurm has forgotten these jobs, and its numbers have wrapped.
func TestStateOfForgottenJobs(t *testing.T) {
	f := newFixture(t)
	record := func(name, ledger string, code int, cancelled bool) {
		formattest.Must(t, IndexOf(f.getenv).update(name, system.Identity{}, func(e *entry) {
			e.Ledger, e.ExitCode, e.Cancelled, e.Whole = f.top+"/other/.lam/"+ledger, &code, cancelled, true
		}))
	}
	record("slurm-c-99", "slurm-c-99", 1, false)
	record("slurm-c-98", "slurm-c-99", 1, false)
	record("slurm-c-2", "slurm-c-99", 0, false)
	record("slurm-c-50", "slurm-c-50", 143, true)
	s := Find(f.getenv, func(err error) { t.Error(err) })
	for word, want := range map[string]State{"99": Done, "50": Cancelled} {
		jobs, err := s.Named(word)
		if jobs = s.Inspect(t.Context(), jobs); err != nil || len(jobs) != 1 || jobs[0].State != want {
			t.Fatalf("%s: %+v, %v; want %s", word, jobs, err, want)
		}
		if word == "99" && !slices.Equal(jobs[0].ResumedAs, []string{"slurm-c-98", "slurm-c-2"}) {
			t.Errorf("resumed as %v", jobs[0].ResumedAs)
		}
	}
}

func TestNamesOfSubjobs(t *testing.T) {
	const name = "job-3_1_.srv"
	if id, array := shortID(name), arrayOf(name); id != "3[1].srv" || shortID(array) != "3[].srv" || arrayOf(array) != "" || arrayOf("job-3.srv") != "" {
		t.Errorf("id %s, array %s", id, array)
	}
	for _, word := range []string{"3[1]", "3[1].srv", "3_1_.srv", name, "3[]", "3"} {
		s := Survey{Jobs: []*Job{{Job: name}, {Job: "job-31.srv"}}}
		if jobs, err := s.Named(word); err != nil || len(jobs) != 1 || jobs[0].Job != name {
			t.Errorf("%s: %v, %v", word, jobs, err)
		}
	}
}
