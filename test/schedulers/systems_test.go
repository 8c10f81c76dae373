package schedulers

import (
	"os"
	"os/exec"
	"testing"

	"github.com/lampause/lampause/test/software"
)

// The variables that name real installations. Without them, a stand-in of testdata plays the system.
const (
	pbsVariable = "LAM_TEST_PBS" // PBS_EXEC of OpenPBS
	lsfVariable = "LAM_TEST_LSF" // the top directory of volclava
)

// dialect is how users say the same things under one batch system. Most fields are shell text.
type dialect struct {
	submit    string // the command
	input     string // between its options and the script
	directive string
	export    string // passes on all variables; -V of OpenPBS's release 23.06.06 passes none
	options   string // of every job: its output files, and a limit of ten minutes
	nodes     string // %[1]d nodes with %[2]d slots in all
	array     string // tasks 1 and 2
	after     string // waits for the end of job %s; volclava holds no job back
	number    string // a filter from the output of submit to the job's id
	alive     string // succeeds while job %s is in the queue
	cancel    string
	list      string // the names of the jobs in the queue

	prelude string // goes to the submit directory, sets $JOB and $TASK, and defines hosts, which prints one for each slot
	start   string // runs a command, without a shell, on the host $1
	slots   string // runs a command once for each slot
}

func pbsDialect() dialect {
	return dialect{
		submit: "qsub", directive: "#PBS", export: "-V -v $(compgen -e | grep -E '^(GATES|HYDRA|OMPI|UCX)' | paste -sd,)",
		options: "-o out -e err -l walltime=00:10:00",
		nodes:   "-l select=%[1]d:ncpus=2:mpiprocs=2,place=scatter", array: "-J 1-2", after: "-W depend=afterany:%s",
		number: "cat", alive: `qstat "%s"`, cancel: "qdel", list: "qselect | xargs -r qstat -f",
		prelude: `cd "$PBS_O_WORKDIR"; JOB=$PBS_JOBID TASK=$PBS_ARRAY_INDEX; hosts() { cat "$PBS_NODEFILE"; }`,
		start:   `exec pbs_tmrsh "$@"`, slots: "pbsdsh --",
	}
}

func gridDialect() dialect {
	return dialect{
		submit: "qsub", directive: "#$", export: "-V", options: "-cwd -o out -e err -l h_rt=600",
		nodes: "-pe mpi %[2]d", array: "-t 1-2", after: "-hold_jid %s",
		number: "grep -Eo '[0-9]+' | head -n 1", alive: "qstat -j %s", cancel: "qdel", list: "qstat",
		prelude: `JOB=$JOB_ID TASK=$SGE_TASK_ID; hosts() { awk '{ for (i = 0; i < $2; i++) print $1 }' "$PE_HOSTFILE"; }`,
		start:   `host=$1; shift; exec qrsh -inherit -nostdin -V "$host" "$@"`,
	}
}

func lsfDialect() dialect {
	return dialect{
		submit: "bsub", input: "<", directive: "#BSUB", options: "-o out -e err -W 10",
		nodes: "-n %[2]d -R 'span[ptile=2]'", array: "-J 'tasks[1-2]'",
		number: "grep -Eo '[0-9]+' | head -n 1", alive: "bjobs %s | grep -E ' (PEND|RUN|.SUSP) '", cancel: "bkill", list: "bjobs -w 2>&1",
		prelude: `JOB=$LSB_JOBID TASK=$LSB_JOBINDEX; hosts() { printf '%s\n' $LSB_HOSTS; }`,
		start:   `host=$1; shift; exec lsrun -m "$host" -- "$@"`,
	}
}

// cluster is a batch system with the server n1 and four compute nodes.
type cluster struct {
	*host
	dialect
	more   map[string]func(job) // stories of this system alone
	daemon []string             // of a node
	ready  string               // prints a line for each node that takes jobs
}

func computeNodes() []string { return []string{"n2", "n3", "n4", "n5"} }

func (c *cluster) power(t *testing.T, words ...string) {
	t.Helper()
	c.asRoot(t, append([]string{"env", "-C", c.dir, "bash", "testdata/nodes.sh"}, words...)...)
}

func (c *cluster) awaitNodes(t *testing.T) {
	t.Helper()
	c.asUser(t, c.dir, "until [ $("+c.ready+" | wc -l) = 4 ]; do sleep 0.5; done")
}

// boot starts the server and the nodes, and installs the MPI programs as the site's modules would.
func (c *cluster) boot(t *testing.T, server ...string) *cluster {
	t.Helper()
	for _, mpi := range []string{"mpich", "openmpi"} {
		if _, err := exec.LookPath("mpicc." + mpi); err != nil {
			t.Skipf("mpicc.%s is not installed: ./run deps site", mpi)
		}
		c.asRoot(t, "mpicc."+mpi, "-o", c.dir+"/bin/ring."+mpi, c.dir+"/testdata/ring.c")
	}
	must(t, os.WriteFile(c.dir+"/bin/start-on", []byte("#!/bin/sh\n"+c.start+"\n"), 0o755))
	c.env = append(c.env, "HYDRA_LAUNCHER=rsh", "HYDRA_LAUNCHER_EXEC="+c.dir+"/testdata/rsh.sh", "OMPI_MCA_plm_rsh_agent="+c.dir+"/testdata/rsh.sh",
		"UCX_TLS=tcp,self", "OMPI_MCA_pml=ob1", "OMPI_MCA_btl=tcp,self", "OMPI_MCA_mpi_yield_when_idle=1", "OMPI_MCA_hwloc_base_binding_policy=none")
	c.power(t, "connect")
	c.asRoot(t, append(server, computeNodes()...)...)
	for _, node := range computeNodes() {
		c.power(t, append([]string{"on", node}, c.daemon...)...)
	}
	c.awaitNodes(t)
	return c
}

func newGridCluster(t *testing.T) *cluster {
	packages := software.Debian12.Programs(t, "usr/lib/gridengine/[qs]*", "gridengine-master", "gridengine-exec", "gridengine-client")
	c := &cluster{host: newHost(t, packages, packages+"/usr/lib/gridengine"), dialect: gridDialect(), daemon: []string{"sge_execd"}}
	c.ready = "qstat -f | grep -E '^main@.* lx-[^ ]+ *$'"
	c.env = append(c.env, "SGE_ROOT="+c.dir+"/sge", "SGE_QMASTER_PORT=6444", "SGE_EXECD_PORT=6445")
	return c.boot(t, "bash", c.dir+"/testdata/gridengine.sh", packages, "ENABLE_ADDGRP_KILL=true")
}

func newPBSCluster(t *testing.T) *cluster {
	c := &cluster{dialect: pbsDialect(), more: pbsStories(), ready: "pbsnodes -a | grep 'state = free'"}
	top := os.Getenv(pbsVariable)
	if top == "" {
		return c.bootStandIn(t, "pbs.py", "qsub qstat qselect qdel qalter pbsnodes pbsdsh pbs_tmrsh")
	}
	c.host = newHost(t, "", top+"/bin")
	c.env = append(c.env, "PBS_EXEC="+top, "PBS_CONF_FILE="+c.dir+"/pbs.conf")
	c.daemon = []string{"bash", c.dir + "/testdata/openpbs.sh", "node"}
	return c.boot(t, "bash", c.dir+"/testdata/openpbs.sh", "server")
}

func newLSFCluster(t *testing.T) *cluster {
	c := &cluster{dialect: lsfDialect(), ready: "bhosts 2>&1 | grep ' ok '"}
	top := os.Getenv(lsfVariable)
	if top == "" {
		return c.bootStandIn(t, "lsf.py", "bsub lsid bjobs bkill brequeue bhosts lsrun")
	}
	c.host = newHost(t, "", top+"/bin")
	c.env = append(c.env, "LSF_SERVERDIR="+top+"/sbin", "LSF_BINDIR="+top+"/bin", "LSF_ENVDIR="+c.dir+"/lsf")
	c.daemon = []string{"bash", c.dir + "/testdata/volclava.sh", "node"}
	return c.boot(t, "bash", c.dir+"/testdata/volclava.sh", "server")
}

// startStandIn installs copies of a file of testdata as the commands of a batch system, and returns the command
// line of its daemon, which has been started on n1.
func (h *host) startStandIn(t *testing.T, file, commands string) []string {
	t.Helper()
	h.asRoot(t, "sh", "-ec", "cd "+h.dir+"; for name in daemon "+commands+"; do install testdata/"+file+" bin/$name; done")
	h.asUser(t, h.dir, "mkdir state; setsid -f bin/daemon >state/log 2>&1; until [ -d state/requests ]; do sleep 0.1; done")
	return append(h.site.AsUser(), h.dir+"/bin/daemon")
}

func (c *cluster) bootStandIn(t *testing.T, file, commands string) *cluster {
	t.Helper()
	c.host = newHost(t, "")
	c.daemon = c.startStandIn(t, file, commands)
	return c.boot(t, "true")
}
