package mpirun

import (
	"fmt"
	"regexp"
	"strings"
)

// helpLine matches as many words as fit on a line.
var helpLine = regexp.MustCompile(`(.{1,80})(?: |$)`)

// Usage returns the help text of a command called name.
func Usage(name string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage: %s [OPTIONS] PROGRAM [ARGUMENTS] [: [OPTIONS] PROGRAM [ARGUMENTS]]...\n\n%s", name, usageStart)
	section := func(title string, flags []option) {
		fmt.Fprintf(&b, "\n%s\n", title)
		for _, f := range flags {
			if f.help == "" {
				continue
			}
			names := make([]string, len(f.names))
			for i, n := range f.names {
				names[i] = dashed(n)
			}
			left := strings.Join(append([]string{strings.Join(names, ", ")}, f.values...), " ")
			text := f.help
			if f.env != "" {
				text += " [" + f.env + "]"
			}
			fmt.Fprintf(&b, "  %s\n%s", left, helpLine.ReplaceAllString(text, "        $1\n"))
		}
	}
	section("Launch:", append(launchOptions(), hostOptions()...))
	section("Nodes and processors:", placeOptions())
	section("Output and input:", outputOptions())
	section("Surviving failures:", lamOptions())
	b.WriteString(usageEnd)
	return b.String()
}

const usageStart = `Run an MPI program that survives the loss of nodes.

The job runs on the booted cluster. If there is none, it gets a private one, on the hosts
of -H or --hostfile or on this machine, which is halted when mpirun ends. In a Slurm job
with several nodes and no cluster, mpirun acts as "lam srun".

Where network namespaces are forbidden, a job on this machine runs under "lam batch". The
MPI's own launcher then starts the ranks, and handles signals and the options that are not
under "Surviving failures". In a batch job the next run resumes it; elsewhere mpirun prints
the command for that. --fabric, --output committed, --crash-retries, --ckpt-signal and
--launcher none are refused.

Programs separated by ":" share one MPI_COMM_WORLD. Each has its own -n, -wdir and
environment; all other options go before the first program. Options of other launchers
that do not apply are reported as having no effect, or refused with an alternative.
`

const usageEnd = `
File policies:
  undo      roll back the files that the job changes, wherever they are
  truncate  restore the offset and length of files that are open for writing
  seek      restore only their offset
  verify    refuse to recover if one of them has changed
  save      restore their contents, which every checkpoint copies while ranks are frozen

Launchers:
  pmi      lampause itself, for MPICH, Intel MPI and MVAPICH
  openmpi  Open MPI's own launcher; choose it if a script starts an Open MPI program
  hydra    mpiexec.hydra, for MPI_Comm_spawn or hydra's own options
  none     the program runs once, and reaches the hosts in $LAM_HOSTFILE with ssh

A launcher runs inside the job and is protected like the ranks. It handles all options
except -H, --hostfile and those under "Surviving failures", and sets the exit code.

Signals:
Ctrl-C sends the ranks SIGTERM, and kills them after 5 s or at a second Ctrl-C. Ctrl-Z
suspends the job, and fg resumes it. USR1 and USR2 are forwarded. If mpirun dies or hangs
up, the job runs on; reconnect with "lam attach". On a private cluster it is checkpointed
and stopped instead.

Exit codes:
  0      all ranks ended with 0, after any number of recoveries
  64     wrong usage, an unknown program, or a failed --preflight
  65     somebody else changed the job's files, or there is no room to roll them back;
         the checkpoint is kept
  69     no nodes or slots, or a lost node was not replaced
  70     the program ended with 0, but its output or files may differ from those of an
         undisturbed run; or an internal error
  75     stopped with a usable checkpoint
  77     not permitted, or not executable
  78     an error in a host, app or configuration file; see docs/cli.md
  110    --timeout expired
  other  that of the first rank that failed, or 128+n for signal n
`
