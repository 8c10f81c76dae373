package slurmjob

import (
	"fmt"
	"strings"
	"testing"
)

func TestViewLeavesSparesOut(t *testing.T) {
	job := map[string]string{"SLURM_JOB_NODELIST": "c[08-10],gpu1", "SLURM_TASKS_PER_NODE": "4(x2),3,1", "SLURM_JOB_CPUS_PER_NODE": "8(x4)"}
	v, err := viewOf(3, func(key string) string { return job[key] })
	if err != nil {
		t.Fatal(err)
	}
	got := v.environ(strings.Fields("A=b SLURM_NODELIST= SLURM_NNODES=4 SLURM_NPROCS=12 SLURM_TASKS_PER_NODE= SLURM_JOB_CPUS_PER_NODE="))
	const want = "A=b SLURM_NODELIST=c[08-10] SLURM_NNODES=3 SLURM_NPROCS=11 SLURM_TASKS_PER_NODE=4(x2),3 SLURM_JOB_CPUS_PER_NODE=8(x3)"
	if strings.Join(got, " ") != want {
		t.Errorf("%v, want %s", got, want)
	}
}

func TestHiddenServers(t *testing.T) {
	const config = `AccountingStorageHost   = n1
AccountingStoragePort   = 6819
SlurmctldAddr           = (null)
SlurmctldHost[0]        = n1
SlurmctldHost[1]        = n2(10.0.0.2)
SlurmctldHost[2]        = head(n3)
SlurmctldPort           = 6816-6817
`
	got := hiddenServers(config, []string{"n1", "n2", "n3", "n4"})
	if want := "map[n1:[6816 6817 6819] n3:[6816 6817]]"; fmt.Sprint(got) != want {
		t.Errorf("%v, want %s", got, want)
	}
}
