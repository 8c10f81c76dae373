// Package lamdmain is the program lamd. lam contains it, too, and stands in where it is
// the only file installed.
package lamdmain

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/logfile"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/keep"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/images"
	"github.com/lampause/lampause/lamd/internal/leftover"
	"github.com/lampause/lampause/lamd/pod"
	"github.com/lampause/lampause/mpi/remote"
)

const usage = `Usage: lamd COMMAND

The daemon of a node, and its helper processes.

"lam boot" starts them; start one yourself only for debugging. The daemon keeps the node's
membership, its replica of the scheduler and its images. It can be killed and restarted
while jobs run. A pod is the set of a job's ranks on one node.

Commands:
  run      the daemon of a node
  node     pid 1 of a node of a local cluster
  local    pid 1 of a local cluster
  agent    checks and prepares a host for lam boot
  host     pid 1 of a node that is a real host
  pod      supervisor of a pod
  podinit  pid 1 of a pod
  trial    rebuilds the first checkpoint of a pod for --preflight
  switch   relays a pod's frames to other hosts
  gate     relays a pod's connections to outside servers
  images   reads and writes checkpoints on shared storage, as the owner of a job
  keeper   runs commands in a pod for the job's own launcher
  forget   removes the file journals of a job, as its owner
  unmapped sets owners and groups that a job's user namespace does not map
  version  print the version

Ports:
  7946  gossip, UDP and TCP
  7947  raft
  7948  node API
  7949  traffic between ranks; unlike the others, not encrypted between hosts
`

// daemonSlack keeps a daemon from taking the core from a rank more often than it must. Each time
// that it has some work, Go's monitor thread wakes every 20 us for a while: that was half of its
// context switches, and more than a third of its processor time.
const daemonSlack = 2 * time.Millisecond

// Main runs a command line, the program's name included, and returns its exit status.
func Main(ctx context.Context, argv []string) int {
	if name := filepath.Base(argv[0]); isRemoteShell(name) {
		return remote.Main(ctx, name, argv[1:])
	}
	return run(ctx, argv[1:])
}

// isRemoteShell: on the hosts of a job this program also serves as the remote shell to the other hosts.
func isRemoteShell(name string) bool { return name == "ssh" || name == "rsh" }

// Handles reports whether a command line of lam is meant for Main. Words that a user may
// type count only under the names by which daemons start each other.
func Handles(argv []string) bool {
	if name := filepath.Base(argv[0]); name == "lamd" || isRemoteShell(name) {
		return true
	}
	if len(argv) < 2 {
		return false
	}
	switch argv[1] {
	case "agent", "gate", unmapped.Command, remote.Keeper, leftover.Command:
		return true
	case "pod", "podinit", "trial", "switch", images.Command:
		return argv[0] == keep.Self
	}
	return false
}

// level is LAM_LOG_LEVEL (trace debug info warn error), else info.
func level(s string) zerolog.Level {
	if l, err := zerolog.ParseLevel(s); err == nil && s != "" {
		return l
	}
	return zerolog.InfoLevel
}

func run(ctx context.Context, args []string) int {
	if len(args) == 0 {
		fmt.Fprint(os.Stderr, usage)
		return job.ExitUsage
	}
	log := zerolog.New(os.Stderr).Level(level(os.Getenv("LAM_LOG_LEVEL"))).With().Timestamp().Logger()
	switch args[0] {
	case "run":
		logfile.TakeStandard(log)
		kernel.SetTimerSlack(daemonSlack)
		return lamd.Main(ctx, args[1:], os.Stderr, log)
	case "pod", "podinit", "trial", "switch", "gate", unmapped.Command:
		kernel.SetTimerSlack(kernel.UsualSlack) // ranks inherit it
		return pod.Main(ctx, args, os.Stderr)
	case images.Command:
		return images.OwnerMain(ctx, os.Stdin, os.Stdout, os.Stderr)
	case remote.Keeper:
		return remote.Main(ctx, remote.Keeper, args[1:])
	case leftover.Command:
		return leftover.Main(os.Stdin, os.Stderr)
	case "local":
		return local.HolderMain(ctx, log)
	case "agent":
		return hosts.AgentMain(ctx, args[1:], os.Stdin, os.Stdout, version.Build().String())
	case "host":
		return local.HostMain(ctx, log)
	case "node":
		return local.NodeMain(ctx, log)
	case "version", "--version":
		fmt.Println(version.Build())
		return 0
	case "help", "--help", "-h":
		fmt.Print(usage)
		return 0
	}
	fmt.Fprintf(os.Stderr, "lamd: unknown command %q (lamd --help lists all)\n", args[0])
	return job.ExitUsage
}
