package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

// Library is an MPI that programs are built with, and whose own launcher is what lampause
// is compared with. Its methods that run a program return an error unless that succeeds.
type Library struct {
	Name     string // as in reports
	install  string // the command that gets it
	compiler func(context.Context) (string, error)
	launcher func(context.Context) (string, error)

	// Arguments for the launcher: here starts n ranks on this machine, as it does by itself;
	// nodes one on each plain node, which are entered with the script enter; hosts perNode
	// on each of some real hosts.
	here  func(n string) []string
	nodes func(n, hosts, enter string) []string
	hosts func(n, perNode string, hosts []string) []string
}

// MPICH is the Library that the programs of this package are built with by default.
func MPICH() Library {
	return Library{
		Name: "MPICH", install: mpich.Install, compiler: mpich.Compiler, launcher: mpich.Launcher,
		here: func(n string) []string { return []string{"-n", n} },
		nodes: func(n, hosts, enter string) []string {
			return append([]string{"-localhost", "10.99.255.254", "-launcher", "ssh", "-launcher-exec", enter, "-hosts", hosts}, hydraArgs(n, "eth0")...)
		},
		hosts: func(n, perNode string, hosts []string) []string {
			return []string{"-hosts", strings.Join(hosts, ","), "-ppn", perNode, "-n", n}
		},
	}
}

// OpenMPI is the Library with that launcher. For "" it is the one in PATH: by Debian's
// names, or by the common ones, as after `module load`.
func OpenMPI(launcher string) Library {
	find := func(debian, beside string) func(context.Context) (string, error) {
		return func(context.Context) (string, error) {
			path, err := exec.LookPath(debian)
			if info, other := exec.LookPath("ompi_info"); err != nil && other == nil {
				return exec.LookPath(filepath.Join(filepath.Dir(info), beside))
			}
			return path, err
		}
	}
	// Ranks are not bound, as under lampause. Every plain node would bind its rank to the
	// first core, which is the same one.
	free := func(words ...string) []string {
		return append([]string{"--allow-run-as-root", "--bind-to", "none"}, words...)
	}
	return Library{
		Name:     "Open MPI",
		install:  "apt-get install libopenmpi-dev openmpi-bin",
		compiler: find("mpicc.openmpi", "mpicc"),
		launcher: find(cmp.Or(launcher, "mpirun.openmpi"), "mpirun"),
		here:     func(n string) []string { return []string{"--allow-run-as-root", "--host", "localhost:" + n, "-n", n} },
		nodes: func(n, hosts, enter string) []string {
			return free("--mca", "plm_rsh_agent", enter, "--host", hosts, "-n", n)
		},
		hosts: func(n, perNode string, hosts []string) []string {
			return free("--host", strings.Join(hosts, ":"+perNode+",")+":"+perNode, "-n", n)
		},
	}
}

// WithCompiler returns l with another mpicc, given by name or path.
func (l Library) WithCompiler(mpicc string) Library {
	l.compiler = func(context.Context) (string, error) {
		path, err := exec.LookPath(mpicc)
		if err != nil {
			return "", err
		}
		return filepath.Abs(path)
	}
	return l
}

func libraries() []Library { return []Library{MPICH(), OpenMPI("")} }

// hydraArgs make mpiexec.hydra start a program as lam does on several nodes, over link.
func hydraArgs(n, link string) []string {
	args := []string{"-n", n, "-ppn", "1"}
	for _, kv := range [][2]string{{"UCX_TLS", "tcp,self"}, {"UCX_NET_DEVICES", link}, {"HWLOC_COMPONENTS", "-gl"}, {"MPIR_CVAR_NOLOCAL", "1"}} {
		args = append(args, "-genv", kv[0], kv[1])
	}
	return args
}

// OnHosts runs a program with perNode ranks on each of the hosts, which the launcher
// reaches as it always does, with the transports that the library chooses.
//
// Expected errors: there is no launcher; the program failed.
func (l Library) OnHosts(ctx context.Context, hosts []string, perNode int, words ...string) (Outcome, error) {
	return l.run(ctx, append(l.hosts(strconv.Itoa(len(hosts)*perNode), strconv.Itoa(perNode), hosts), words...))
}

// run gives args to the launcher.
func (l Library) run(ctx context.Context, args []string) (Outcome, error) {
	launcher, err := l.launcher(ctx)
	if err != nil {
		return Outcome{}, err
	}
	return untilTold(ctx, func(ctx context.Context) *exec.Cmd { return command(ctx, nil, launcher, args...) })
}

// OnPlainNodes runs a program with one rank on each of n network namespaces of this
// machine: the nodes of a local cluster, without lampause.
//
// Expected errors: there is no launcher, or no ip(8); the program failed.
func (l Library) OnPlainNodes(ctx context.Context, n int, words ...string) (Outcome, error) {
	launcher, err := l.launcher(ctx)
	if err != nil {
		return Outcome{}, err
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return Outcome{}, fmt.Errorf("plain nodes: %w; on Debian or Ubuntu: apt-get install iproute2", err)
	}
	dir, err := os.MkdirTemp("", "lamplain")
	if err != nil {
		return Outcome{}, fmt.Errorf("plain nodes: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := scripts(dir); err != nil {
		return Outcome{}, err
	}
	hosts := "n1"
	for i := 2; i <= n; i++ {
		hosts += ",n" + strconv.Itoa(i)
	}
	args := []string{filepath.Join(dir, "plain.sh"), strconv.Itoa(n), strconv.Itoa(plainMTU), launcher}
	args = append(append(args, l.nodes(strconv.Itoa(n), hosts, filepath.Join(dir, "enter.sh"))...), words...)
	return untilTold(ctx, func(ctx context.Context) *exec.Cmd {
		// The launcher believes itself root there, and would make root's directory in /tmp.
		cmd := command(ctx, append(os.Environ(), "TMPDIR="+dir), "/bin/sh", args...)
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID,
			UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
			GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
		}
		cmd.Cancel = func() error { return cmd.Process.Kill() } // pid 1 ignores other signals, and the rest dies with it
		return cmd
	})
}

// plainMTU is the MTU of a local cluster's links.
const plainMTU = 65520

// finalizeLimit is how long a program may take to end after it has printed its time.
const finalizeLimit = 2 * time.Second

// untilTold runs a command that starts a program under its library's own launcher.
//
// MPI_Finalize of MPICH over UCX's TCP may hang there: a rank waits for one that does
// not listen any more. The program has printed its time by then, so the run is ended after
// finalizeLimit and counts as a success.
func untilTold(ctx context.Context, make func(context.Context) *exec.Cmd) (Outcome, error) {
	run, cancel := context.WithCancel(ctx)
	defer cancel()
	var told atomic.Bool
	r, err := start(run, make, func(line string) {
		if _, ok := seconds(line); ok && !told.Swap(true) {
			time.AfterFunc(finalizeLimit, cancel)
		}
	})
	if err != nil {
		return Outcome{}, err
	}
	o, err := r.Wait()
	if told.Load() && run.Err() != nil && ctx.Err() == nil {
		o.Code, err = 0, nil
	}
	return Good(o, err)
}
