package mpi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/mpi/remote"
)

// placeholder is the shell script that the launcher runs for a task. It prints, in one write, the variables
// that lead a rank to its server, and ends when the task's node writes to a FIFO. The launcher then knows
// whether the task has skipped MPI_Finalize.
const placeholder = `f=${PMIX_SERVER_TMPDIR:-${TMPDIR:-/tmp}}/task.$$ && mkfifo -m 600 "$f" && exec 3<>"$f" &&
printf 'placeholder\t%s\t%s\n' "$f" "$(env | grep -E '^(PMIX_|OMPI_MCA_orte_(launch|local_daemon_uri|bound_at_launch)=)' | tr '\n' '\t')" &&
read -r line <&3 && rm -f "$f"`

// notForLauncher matches the variables that would change where the placeholders run, how long, or what
// they print.
var notForLauncher = regexp.MustCompile(
	`^(SLURM_|MPIEXEC_TIMEOUT=|LD_PRELOAD=|(OMPI|PRTE)_MCA_(rmaps|hwloc|\w*(hostfile|rankfile|output|timeout|default_slots|launch_agent)))`)

// endGrace is how long the launcher gets for each way of ending it.
const endGrace = 10 * time.Second

// pmixServer is a running launcher.
type pmixServer struct {
	pid     int
	places  map[int]place // by rank
	said    []string      // the last of its own lines
	ended   chan struct{}
	stopped atomic.Bool
}

type place struct {
	env     map[string]string
	release string
}

// startPMIx returns when every placeholder runs. program is a file that uses Open MPI, if one is known.
func startPMIx(ctx context.Context, s Step, program string, abort func(Abort)) (*pmixServer, error) {
	launcher, err := mpilib.Launcher(program, lookup(s.Env, "LD_LIBRARY_PATH"))
	if err != nil {
		return nil, err
	}
	size := s.size()
	argv := []string{launcher, "--allow-run-as-root", "--bind-to", "none", "-n", strconv.Itoa(size)}
	if s.Link != "" {
		file, err := writeHosts(s)
		if err != nil {
			return nil, fmt.Errorf("list the hosts for %s: %w", launcher, err)
		}
		defer os.Remove(file)
		argv = append(argv, "--hostfile", file, "--map-by", "seq")
	} else {
		argv = append(argv, "--host", "localhost:"+strconv.Itoa(size), "--map-by", "slot")
	}
	p := &pmixServer{places: map[int]place{}, ended: make(chan struct{})}
	output, err := p.fork(append(argv, "/bin/sh", "-c", placeholder), launcherEnv(s.Env, launcher, s.Link))
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", launcher, err)
	}
	ready := make(chan struct{})
	go p.follow(output, size, ready, abort)
	select {
	case <-ready:
		// Without this address, ranks of Open MPI 4 print their errors themselves, as under srun. Builds without
		// support for Slurm need it; they fail under srun, but not under lam srun.
		if lookup(s.Env, rankenv.SrunVariable) == "" {
			for _, at := range p.places {
				delete(at.env, "OMPI_MCA_orte_local_daemon_uri")
			}
		}
		return p, nil
	case <-p.ended:
		return nil, fmt.Errorf("%s did not start as the step's PMIx server:\n%s", launcher, strings.Join(p.said, "\n"))
	case <-ctx.Done():
		p.close(false)
		return nil, ctx.Err()
	}
}

// writeHosts makes a file with the host of each rank.
func writeHosts(s Step) (path string, err error) {
	lines := make([]string, s.size())
	for node, ranks := range s.Ranks {
		for _, rank := range ranks {
			lines[rank] = s.Hosts[node] + "\n"
		}
	}
	f, err := os.CreateTemp("/dev/shm", "lam-step-hosts")
	if err != nil {
		return "", err
	}
	_, err = f.WriteString(strings.Join(lines, ""))
	return f.Name(), errors.Join(err, f.Close())
}

func launcherEnv(env []string, launcher, link string) []string {
	libraries := lookup(env, "LD_LIBRARY_PATH")
	target := rankenv.Target{Pod: link != "", Link: link, Set: map[string]string{
		"PATH":             lookup(env, "PATH") + ":/usr/bin:/bin",
		"PMIX_MCA_gds":     "hash", // no files that a container would have to see
		"HWLOC_COMPONENTS": "-gl",
	}}
	if libraries != "" {
		target.Set["OMPI_MCA_plm_rsh_pass_libpath"], target.Set["PRTE_MCA_plm_ssh_pass_libpath"] = libraries, libraries
	}
	env = slices.DeleteFunc(slices.Clone(env), notForLauncher.MatchString)
	if target.Pod {
		target.Launcher = &rankenv.Launcher{Bin: remote.Bin, Agent: remote.Agent}
		target.Fabric = rankenv.FabricOf(env)
		env = append(env, rankenv.FromFiles(env, launcher)...)
	}
	return append(slices.DeleteFunc(rankenv.Make(env, target), notForLauncher.MatchString), "OMPI_MCA_odls_base_sigkill_timeout=0")
}

// fork starts the launcher in a session of its own, where signals for the tasks do not reach it.
func (p *pmixServer) fork(argv, env []string) (output *os.File, err error) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer w.Close()
	p.pid, err = syscall.ForkExec(argv[0], argv, &syscall.ProcAttr{
		Dir: "/", Env: env, Files: []uintptr{null.Fd(), w.Fd(), w.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM},
	})
	if err != nil {
		r.Close()
	}
	return r, err
}

// follow reads the launcher's output until it ends, and reports its failure as an abort.
func (p *pmixServer) follow(output io.ReadCloser, size int, ready chan<- struct{}, abort func(Abort)) {
	defer close(p.ended)
	const keptLines = 100
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), ": Forwarding signal ") { // SIGCONT, after every suspension
			continue
		}
		if len(p.places) == size && !p.stopped.Load() { // ranks may send it their error messages
			fmt.Fprintln(os.Stderr, lines.Text())
		}
		if len(p.places) == size || !p.addPlace(lines.Text()) {
			p.said = append(p.said[max(len(p.said)-keptLines, 0):], lines.Text())
		} else if len(p.places) == size {
			close(ready)
		}
	}
	output.Close()
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(p.pid, &status, 0, nil); err != nil || len(p.places) < size || p.stopped.Load() {
		return
	}
	switch said := strings.Join(p.said, " "); {
	case strings.Contains(said, "exiting improperly"):
		abort(Abort{Reason: "a task has ended without MPI_Finalize"})
	case status == 0: // the normal end, or MPI_Abort with 0
		time.AfterFunc(endGrace, func() { abort(Abort{Reason: "the MPI job has ended"}) })
	default:
		abort(Abort{Reason: "the MPI job was aborted", Code: max(status.ExitStatus(), 0)})
	}
}

func (p *pmixServer) addPlace(line string) bool {
	fields := strings.Split(line, "\t")
	if len(fields) < 3 || !strings.HasSuffix(fields[0], "placeholder") {
		return false
	}
	at := place{env: map[string]string{}, release: fields[1]}
	for _, entry := range fields[2:] {
		if name, value, ok := strings.Cut(entry, "="); ok {
			at.env[name] = value
		}
	}
	delete(at.env, "PMIX_PARAM_FILE_PASSED") // the task has to read Open MPI's parameter files itself
	rank, err := strconv.Atoi(at.env["PMIX_RANK"])
	if err == nil {
		p.places[rank] = at
	}
	return err == nil
}

// close ends the launcher. If all placeholders were released, it ends by itself.
func (p *pmixServer) close(released bool) {
	var patience time.Duration
	if released {
		patience = endGrace
	}
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		select {
		case <-p.ended:
			return
		case <-time.After(patience):
			p.stopped.Store(true)
			_ = syscall.Kill(-p.pid, sig) // it may just have ended
		}
		patience = endGrace
	}
}
