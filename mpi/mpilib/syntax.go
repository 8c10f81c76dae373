package mpilib

import (
	"path/filepath"
	"strings"
)

// launcherNames are the files and links of the launchers. A vendor's wrapper script gives its launcher the suffix ".real".
const launcherNames = "mpirun mpirun.mpich mpirun.openmpi mpiexec mpiexec.gforker mpiexec.hydra mpiexec.mpich mpiexec.openmpi " +
	"orterun oshrun prte prterun"

// IsLauncher reports whether a path has the name of an MPI's launcher.
func IsLauncher(path string) bool {
	return hasWord(launcherNames, strings.TrimSuffix(filepath.Base(path), ".real"))
}

// The launchers' options, by the number of values. All launchers share these lists, because "mpirun" can be any of them.
// Source: the option tables of Hydra in MPICH 4.0 and 5.0 and Intel MPI 2021.17, and of Open MPI 4.0, 4.1 and 5.0.
const (
	withoutValue = "" +
		// Hydra
		"dac debug disable-auto-cleanup disable-hostname-propagation disable-x enable-auto-cleanup enable-hostname-propagation " +
		"enable-x envall envnone genvall genvnone hybrid-hosts info l pmi-port prepend-rank print-all-exitcodes profile " +
		"report-bindings skip-launch-node v verbose version " +
		// Intel MPI
		"V aps check check-mpi check_mpi gdb ilp64 mps noconf nolocal ordered-output prepend-timestamp print-rank-map prot rr " +
		"silent-abort trace trace-collectives trace-imbalance trace-pt2pt trace_imbalance " +
		// Open MPI 4
		"allow-run-as-root bind-to-core bind-to-socket bycore bynode byslot continuous d debug-daemons debug-daemons-file " +
		"debug-devel disable-recovery display-allocation display-devel-allocation display-devel-map display-diffable-map " +
		"display-map do-not-launch do-not-resolve enable-instant-on-support enable-recovery fwd-mpirun-port " +
		"get-stack-traces index-argv-by-rank leave-session-attached merge-stderr-to-stdout nooversubscribe noprefix novm " +
		"output-proctable oversubscribe pernode preload-binary q quiet report-child-jobs-separately report-state-on-timeout " +
		"set-cwd-to-session-dir show-progress tag-output timestamp-output tv use-hwthread-cpus use-regexp xml " +
		// Open MPI 5
		"display-comm display-comm-finalize fwd-environment hetero-nodes no-aggregate-help no-app-prefix p parsable parseable " +
		"set-sid stop-in-app stop-in-init stop-on-exec system-server"

	withOneValue = "" +
		// Hydra
		"bind-to binding bootstrap bootstrap-exec configfile demux envlist errfile errfile-pattern f g genvlist " +
		"gpu-subdevs-per-proc gpus-per-proc host hostfile hostlist hosts iface launcher launcher-exec localhost machine " +
		"machinefile machinelist machines map-by membind memory-alloc-kinds n nameserver np order-nodes outfile outfile-pattern " +
		"output-from ppn prepend-pattern rankmap rmk topolib usize wdir " +
		// Intel MPI
		"bootstrap-exec-args branch-count cpu-bind envexcl gdb-args genvexcl gpath grr gtool gtoolfile gwdir hosts-group path " +
		"perhost pmi-connect tmpdir tree-width tune " +
		// Open MPI 4
		"H N am app c cartofile cf cpu-list cpu-set cpus-per-proc cpus-per-rank debugger default-hostfile hnp launch-agent " +
		"max-restarts max-vm-size npernode npersocket ompi-server output-filename personality ppr prefix preload-files rank-by " +
		"rankfile report-events report-pid report-uri rf stdin timeout wd x xml-file xterm " +
		// Open MPI 5
		"add-host add-hostfile amca app-pmix-prefix arch bindto display exec-agent file forward-signals gpu-support " +
		"initial-errhandler keepalive mapby output output-directory pmix-prefix pset rankby rtos runtime-options spawn-timeout " +
		"stream-buffering unset-env with-ft"

	withTwoValues = "env genv " + mcaOptions + " append-env prepend-env"
	mcaOptions    = "gmca gomca mca omca pmixmca prtemca"

	// These have a value in some launchers only. The value never begins with a dash.
	withValueInSome = "display-topo dvm h help s soft"
)

// ValueCount returns how many values the launchers' option of that name has. It is 0 if known is false: if no
// launcher has the option, or if the launchers disagree.
func ValueCount(name string) (n int, known bool) {
	for n, names := range []string{withoutValue, withOneValue, withTwoValues} {
		if hasWord(names, name) {
			return n, true
		}
	}
	return 0, false
}

func hasWord(list, word string) bool {
	for each := range strings.FieldsSeq(list) {
		if each == word {
			return true
		}
	}
	return false
}
