package mpirun

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
)

// habit is an option of hydra or of Open MPI's launcher that has no counterpart here.
type habit struct {
	names  string // without dashes
	values int
	idle   bool   // the job runs without it, and the user is told why
	why    string // with what to do instead
}

// hydraLaunchers are the values that hydra has for -launcher: how it reaches nodes.
const hydraLaunchers = "ssh rsh fork slurm ll lsf sge manual persist"

const daemonsStart = "the daemons of the cluster start the ranks"

func habitList() []habit {
	const mca = "MCA parameters are Open MPI's, and this program has MPICH"
	return []habit{
		{"mca gmca", 2, true, mca},
		{"am tune", 1, true, mca},
		{"bootstrap launcher-exec bootstrap-exec rmk demux topolib localhost launch-agent max-vm-size personality", 1, true, daemonsStart},
		{"enable-x disable-x pmi-port disable-hostname-propagation leave-session-attached debug-daemons debug-devel d " +
			"noprefix novm do-not-resolve use-regexp show-progress profile", 0, true, daemonsStart},
		{"get-stack-traces report-state-on-timeout", 0, true, "`lam job` tells what became of the ranks"},
		{"prefix", 1, true, "the ranks get PATH and LD_LIBRARY_PATH of this shell"},
		{"usize", 1, true, "MPI_Comm_spawn needs --launcher hydra"},
		{"iface", 1, false, "the ranks speak over the network of the cluster, which its nodes were booted with; leave it out"},
		{"rankfile rf", 1, false, "place ranks with -H n1:2,n2:1 and --map-by, and bind them with --bind-to"},
		{"cpu-set cpu-list", 1, false, "a node that replaces another may not have those processors; use --bind-to core"},
		{"use-hwthread-cpus", 0, false, "use --bind-to hwthread"},
		{"membind", 1, false, "the kernel takes memory close to the cores that a rank is bound to; use --bind-to numa"},
		{"order-nodes", 1, false, "name the nodes in their order with -H"},
		{"nolocal skip-launch-node", 0, false, "mpirun takes no slot; name the nodes to use with -H"},
		{"gpus-per-proc", 1, false, "let each rank choose its GPU by MPI_LOCALRANKID"},
		{"nameserver ompi-server", 1, false, "jobs cannot connect to each other; run the programs as one job: a : b"},
		{"disable-auto-cleanup", 0, false, "a job ends with the first rank that fails"},
		{"enable-recovery disable-recovery continuous", 0, false, "say with --on-failure what the loss of a node does"},
		{"max-restarts", 1, false, "use --crash-retries"},
		{"print-all-exitcodes", 0, false, "`lam job` lists the ranks that failed"},
		{"display-allocation", 0, false, "`lam nodes` shows nodes and slots"},
		{"display-topo", 0, false, "lstopo shows it"},
		{"do-not-launch", 0, false, "run `true` with --display-map"},
		{"info", 0, false, "use --version"},
		{"path", 1, false, "use -x PATH=DIR:$PATH"},
		{"preload-binary s", 0, false, "put the program where all nodes see it"},
		{"preload-files", 1, false, "put the files where all nodes see them"},
		{"xterm", 1, false, "use --output-filename, and follow the files with tail -f"},
		{"xml", 0, false, "use --tag-output"},
		{"xml-file", 1, false, "use --tag-output, and > FILE"},
		{"debug tv", 0, false, "attach the debugger to a rank"},
		{"debugger", 1, false, "attach it to a rank"},
		{"report-pid", 1, false, "the shell has the process number of mpirun in $!"},
	}
}

// habits are options that are accepted without an effect, or refused by name.
func habits() []option {
	out := []option{{names: []string{"allow-run-as-root"}, set: flag(func(*options) {})}} // there is nothing to allow
	return append(out, optionsOf(habitList())...)
}

// retiredOptions are those of lampause 0.5 that queued and stored scripts have. No launcher gets them.
func retiredOptions() []option {
	return optionsOf([]habit{{"network promotion", 1, true, job.OneNetwork}, {"promote no-promote", 0, true, job.OneNetwork}})
}

func optionsOf(habits []habit) (out []option) {
	for _, h := range habits {
		for name := range strings.FieldsSeq(h.names) {
			set := func(*options, []string) error { return errors.New(h.why) }
			if h.idle {
				set = func(o *options, _ []string) error { o.unused(name, h.why); return nil }
			}
			out = append(out, option{names: []string{name}, values: slices.Repeat([]string{"VALUE"}, h.values), set: set})
		}
	}
	return out
}

// unused notes that an option has no effect, once for each reason.
func (o *options) unused(name, why string) {
	if !slices.ContainsFunc(o.idle, func(said string) bool { return strings.HasSuffix(said, why) }) {
		o.idle = append(o.idle, fmt.Sprintf("%s has no effect: %s", dashed(name), why))
	}
}
