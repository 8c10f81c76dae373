package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// Names of the stages.
const (
	stageInit       = "init"
	stageCluster    = "cluster"
	stageSupervisor = "supervisor"
	stagePod        = "pod"
)

// Checks of the stages.
const (
	checkUserns = "user namespaces"
	checkJob    = "namespaces of a job"
	checkNode   = "namespaces of a node"
	checkTrace  = "ptrace and pidfd_getfd"
	checkMounts = "own /proc and /dev/shm"
	checkSys    = "own /sys"
	checkSwitch = "veth and macvlan"
	checkNested = "nested user namespaces"
	checkUnix   = "what unix sockets are (UNIX_DIAG)"
	checkPIDs   = "fixed process ids"
)

const (
	cureUserns = "root: sysctl user.max_user_namespaces=65536; on Debian and Ubuntu also kernel.unprivileged_userns_clone=1; inside a container: run it with user namespaces allowed, or boot as root"
	cureTrace  = "root: set kernel.yama.ptrace_scope to 2 or less (from 3 that takes a reboot); a container needs a seccomp profile that allows ptrace"
	curePIDs   = "RHEL 8.10, or Linux 5.9 or later with CONFIG_CHECKPOINT_RESTORE; in a container, one that shows the /proc of the node"
	cureLink   = "root: modprobe macvlan veth (CONFIG_MACVLAN, CONFIG_VETH)"
	cureMounts = "a container that covers parts of /proc does not allow a fresh one; run outside of it or with an uncovered /proc (docker: --security-opt systempaths=unconfined)"
)

// stages runs the chain of stages and returns all their results.
func (c Config) stages(ctx context.Context) []Result {
	flags := uintptr(unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC)
	if !c.Host {
		flags |= unix.CLONE_NEWNET
	}
	return c.runStage(ctx, stageCluster, checkNode, flags)
}

// runStage returns the results of a stage; check is what is missing if there are none.
func (c Config) runStage(ctx context.Context, name, check string, flags uintptr) []Result {
	cmd := c.command(ctx, name, flags, os.Geteuid(), os.Getegid())
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	all := parse(out)
	if len(all) == 0 {
		if err == nil {
			err = errors.New("the test process said nothing")
		}
		return []Result{result(check, fmt.Errorf("%w %s", err, complaints.String()), "", Missing, cureUserns)}
	}
	return all
}

// command is this program as a stage, in new namespaces, with one id mapped.
func (c Config) command(ctx context.Context, stage string, flags uintptr, uid, gid int) *exec.Cmd {
	argv := c.Stage(stage)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = "/", append(os.Environ(), c.FabricSettings...)
	cmd.SysProcAttr = inUserNamespace(flags, uid, gid)
	return cmd
}

// RunStage is what the program does when it is started as a stage. Results go
// to out.
//
// Expected errors: an unknown stage; that of out.
func (c Config) RunStage(ctx context.Context, name string, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	s := stage{c: c, enc: json.NewEncoder(out), in: in, out: out}
	switch name {
	case stageInit:
		return sandbox.Serve(ctx)
	case stageCluster:
		s.cluster(ctx)
	case stageSupervisor:
		s.supervisor(ctx)
	case stagePod:
		s.say(fabric(ctx))
	default:
		return fmt.Errorf("unknown stage %q", name)
	}
	return s.err
}

// stage is a running stage. The first error of out is kept.
type stage struct {
	c   Config
	enc *json.Encoder
	in  io.Reader
	out io.Writer
	err error
}

func (s *stage) say(r Result) {
	if err := s.enc.Encode(r); s.err == nil {
		s.err = err
	}
}

// cluster tries what the holder, a node-init and lamd do.
func (s *stage) cluster(ctx context.Context) {
	if err := sandbox.OwnProc(); err != nil {
		s.say(result(checkNode, err, "", Missing, cureMounts))
		return
	}
	if !s.c.Host {
		s.say(result(checkSys, filesys.MountSysfs(), "mounted", Warn, "without it MPI sees the host's names of network links; works where the host has an eth0"))
		s.say(result(checkSwitch, tryNodeLink(), "made", Missing, cureLink))
	}
	s.startSupervisor(ctx)
}

// startSupervisor runs the next stage.
func (s *stage) startSupervisor(ctx context.Context) {
	cmd := s.c.command(ctx, stageSupervisor, unix.CLONE_NEWUSER, 0, 0)
	cmd.Stdout, cmd.Stderr = s.out, os.Stderr
	err := cmd.Start()
	s.say(result(checkNested, err, "made", Missing, cureUserns))
	if err != nil {
		return
	}
	if err := cmd.Wait(); err != nil {
		s.say(result("supervisor of a pod", err, "", Missing, cureUserns))
	}
}

// supervisor tries what a pod's supervisor does.
func (s *stage) supervisor(ctx context.Context) {
	s.say(result(checkUnix, describe(kernel.New(nil)), "told", Missing, "a kernel with CONFIG_UNIX_DIAG, without which only one rank per node can be checkpointed; root: modprobe unix_diag"))
	if err := s.startPod(ctx); err != nil {
		s.say(result("namespaces of a pod", err, "", Missing, cureUserns))
	}
}

// describe queries a unix socket, as a checkpoint does: ranks that share memory on a node use such
// sockets.
func describe(sys *kernel.Sys) error {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	_, err = sys.UnixSocket(st.Ino)
	return err
}
