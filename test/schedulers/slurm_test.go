package schedulers

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// on returns a line of shell after which Slurm's commands act on a cluster of testdata/slurm.sh.
func (s *story) on(cluster string) string {
	return "export SLURM_CONF=" + s.host.dir + "/slurm/" + cluster + "/slurm.conf\n"
}

func (s *story) wantOutput(commands string, parts ...string) {
	s.Helper()
	out := s.sh(commands)
	for _, part := range parts {
		if !strings.Contains(out, part) {
			s.Fatalf("%s: no %q in\n%s", commands, part, out)
		}
	}
}

// TestSeveralSlurmClusters has clusters that share the home directory.
func TestSeveralSlurmClusters(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	for _, name := range []string{"slurmctld", "slurmd", "slurmdbd", "mariadbd"} {
		if _, err := os.Stat("/usr/sbin/" + name); err != nil {
			t.Skipf("%s is not installed: ./run deps site", name)
		}
	}
	h := newHost(t, "")
	h.asRoot(t, "bash", h.dir+"/testdata/slurm.sh", h.dir+"/slurm")
	h.tell(t, map[string]func(*story){"federation": acrossFederation, "same-name": sameNameAndNumber})
}

// acrossFederation starts a job on a sibling, where it requeues itself and is requeued, and ends it on its origin.
func acrossFederation(s *story) {
	only := func(up, down string) {
		s.host.asRoot(s.T, "sh", "-ec", s.on(down)+"scontrol update PartitionName=main State=DOWN\n"+s.on(up)+"scontrol update PartitionName=main State=UP")
	}
	only("west", "east")
	s.script("#!/bin/bash", "BODY")
	s.id, _, _ = strings.Cut(s.sh(s.on("east")+"lam sbatch --parsable -o out -e err --time=10 --lam-margin=592s --lam-interval=1s job.sh"), ";")
	s.reach(1)
	s.resumed(time.Now())
	only("east", "west")
	s.sh(s.on("east") + "scontrol requeue " + s.id)
	s.until(s.on("east") + "squeue --local | grep ' PD '")
	s.wantOutput(s.on("west")+"lam clean --lam-dir .lam", "kept: job "+s.id+" is ")
	s.open(1, 2)
	s.until(s.on("east") + "sleep 2; scontrol update JobId=" + s.id + " StartTime=now; squeue --local --states=FAILED | grep job.sh")
	s.wantResults("", "")
	s.wantOutput(s.on("west")+"lam clean --remove "+s.id, "slurm-east-"+s.id, "removed")
}

// sameNameAndNumber has job 1 of two clusters in one directory. Each continues from its own checkpoint.
func sameNameAndNumber(s *story) {
	s.script("#!/bin/bash", "echo start $1 >>rows.$1", `until [ -e "$GATES/open1" ]; do sleep 0.2; done`, "echo end $1 >>rows.$1")
	for i, name := range []string{"one", "two"} {
		s.sh(s.on(name) + "lam sbatch --lam-interval=1s -o out." + name + " job.sh " + name)
		s.until("ls .lam/slurm-twin-1" + []string{"", ".at-*"}[i] + "/script/*/COMMITTED")
		s.sh(s.on(name) + "scontrol requeuehold 1")
		s.until(s.on(name) + "squeue | grep ' PD '")
		s.wantOutput(s.on("two")+"lam clean --remove --lam-dir .lam", "kept: it is unknown whether job 1 has ended: its server is n1:7030")
	}
	s.open(1)
	for _, name := range []string{"one", "two"} {
		s.until(s.on(name) + "sleep 2; scontrol release 1; scontrol update JobId=1 StartTime=now; squeue --states=COMPLETED,FAILED | grep job.sh")
		s.want("rows", s.text("rows."+name), "start "+name+"\nend "+name+"\n")
	}
	s.wantClean()
}
