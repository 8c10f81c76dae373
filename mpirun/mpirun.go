package mpirun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// Process is what a client takes from the process that it runs in. Tests make
// their own.
type Process struct {
	Name    string // of the command, in front of messages: "mpirun"
	Stdin   io.Reader
	Stdout  io.Writer
	Stderr  io.Writer
	Environ []string
	Dir     string // working directory, absolute
	Dirs    paths.Dirs
	Presets *config.Settings // of options, nil: none
	Signals <-chan os.Signal // nil: none are handled
	Stop    func()           // stops the process, as SIGSTOP does
	Version string           // printed by --version

	Become func(args ...string) error // replaces the process by lam with these arguments; nil: it cannot

	Begun    func(*Watched) // called just before output starts; may be nil
	Earlier  Earlier        // a restarted job to follow instead of submitting a new one
	Ranks    int            // if the command line gives no number of ranks; 0: one
	BatchJob string         // as in job.Spec
	FilesKey string         // of the job's files, "": a new one

	Submitting func(*job.Spec) error // called before a job is submitted, when its directories are known; may be nil

	lam   string // the program that boots a private cluster, "": none
	nohup bool   // the process was started with SIGHUP ignored
}

// OSProcess returns this process as seen by a command called name. Signals are
// caught from now on; release lets them have their usual effect again.
//
// Expected errors: *apierror.Error with job.ExitConfig, or no working directory.
func OSProcess(name string) (p Process, release func(), err error) {
	presets, err := config.Load(os.Getenv)
	if err != nil {
		return Process{}, nil, fail(job.ExitConfig, "%w", err)
	}
	where := paths.OSEnv()
	where.Get = presets.Get
	dirs, err := paths.Find(where)
	if err != nil {
		return Process{}, nil, fail(job.ExitConfig, "%w", err)
	}
	dir, err := os.Getwd()
	if err != nil {
		return Process{}, nil, fail(job.ExitUsage, "working directory: %w", err)
	}
	nohup := signal.Ignored(syscall.SIGHUP)
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, forwarded()...)
	return Process{
		Name: name, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Environ: os.Environ(), Dir: dir, Dirs: dirs, Presets: presets, Signals: signals, Stop: stopSelf, Become: becomeLam,
		lam: lamBeside(), nohup: nohup,
	}, func() { signal.Stop(signals) }, nil
}

// client returns a client of the cluster in p's runtime directory.
func (p Process) client() *control.Client {
	c := p.Dirs.Client()
	c.Notice = func(text string) { _, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.Name, text) } // nowhere to report it
	return c
}

// Main runs one MPI command line (without the command's name) to the end of
// its job and returns the exit code. Errors are printed to p.Stderr.
func Main(ctx context.Context, p Process, args []string) int {
	if p.inScript() {
		return p.complain(p.becomeLauncher(ctx, args))
	}
	kind := p.launcherFor(ctx, args, p.Presets.Get("LAM_LAUNCHER"))
	if i := slices.IndexFunc(launchers(), func(l launcher) bool { return l.kind == kind }); i >= 0 {
		l, err := parseLaunched(launchers()[i], args, p.Presets)
		if err != nil {
			return p.complain(err)
		}
		l.private = p.needsPrivate()
		spec, err := l.spec(ctx, p.Environ, p.Dir)
		if err == nil {
			err = p.toSrun(args, spec)
		}
		if err != nil {
			return p.complain(err)
		}
		p.printNotices(l.idle)
		return p.run(ctx, args, l.options, spec)
	}
	o, err := parse(args, p.Presets)
	switch {
	case err != nil:
		return p.complain(err)
	case o.help:
		return p.print(Usage(p.Name))
	case o.version:
		return p.print(p.Version + "\n")
	}
	o.usualRanks, o.private = p.Ranks, p.needsPrivate()
	spec, err := buildSpec(&o, p.Environ, p.Dir)
	if err == nil {
		err = p.toSrun(args, spec)
	}
	if err == nil && kind == job.LauncherNone {
		spec, err = alone(o, spec)
	}
	if err == nil && o.timeout == 0 {
		if o.timeout, err = timeLimit(getenv(p.Environ, "MPIEXEC_TIMEOUT")); err != nil {
			err = fail(job.ExitConfig, "MPIEXEC_TIMEOUT: %w", err)
		}
	}
	if err != nil {
		return p.complain(err)
	}
	p.printNotices(append(o.idle, crowded(&spec)...))
	return p.run(ctx, args, o, spec)
}

func (p Process) printNotices(texts []string) {
	for _, text := range texts {
		_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.Name, text) // nowhere to report it
	}
}

// submit runs a job to its end.
func (p Process) submit(ctx context.Context, o options, spec job.Spec) int {
	if p.Begun != nil && o.style.files != [3]string{} { // a restart of the job would truncate the files
		return p.complain(fail(job.ExitUsage, "--output-filename, --outfile-pattern, --errfile-pattern: a restart in a later run of the batch job would empty these files; write \"> FILE\", and -l for the ranks"))
	}
	if id := p.Earlier.Job; id != 0 {
		s := &session{p: p, client: p.client(), id: id, style: o.style, quiet: o.quiet, limit: o.timeout, ckpt: ckptSignal(spec.CkptSignal)}
		s.merged = spec.Launcher != ""
		return s.run(ctx)
	}
	if p.Begun != nil { // lam srun has set the spares aside, less those that earlier programs used up
		spec.Spares = 0
	}
	if err := checkFabricSettings(ctx, &spec); err != nil {
		return p.complain(err)
	}
	stay, err := p.cover(o, &spec)
	if err == nil && p.Submitting != nil {
		err = p.Submitting(&spec)
	}
	if err != nil {
		return p.complain(err)
	}
	client := p.client()
	if spec.Inherited, err = inherited(ctx); err != nil {
		client.Notice(fmt.Sprintf("ranks have the limits of the cluster, not those of this shell: %v", err))
	}
	if text := avoided(&spec); text != "" {
		client.Notice(text)
	}
	var id job.ID
	early, err := p.untilTwice(ctx, func(ctx context.Context) (err error) {
		if err = p.suit(ctx, client, o, &spec); err != nil {
			return err
		}
		if o.private && !o.quiet {
			client.Notice(privateNotice(&spec, p.Dirs.Runtime))
		}
		if spec.CkptInterval > 0 && spec.OnFailure != job.OnFailureAbort {
			for _, text := range stay {
				client.Notice(text)
			}
		}
		id, err = client.Submit(ctx, spec)
		return err
	})
	if err != nil {
		return p.complain(err)
	}
	s := &session{p: p, client: client, id: id, early: early, style: o.style, quiet: o.quiet, limit: o.timeout, noQuorum: spec.NoQuorum, ckpt: ckptSignal(spec.CkptSignal)}
	s.stdin, s.merged, s.private = p.Stdin, spec.Launcher != "", o.private
	if o.noStdin {
		s.stdin = strings.NewReader("") // ends at once; otherwise ranks that read would wait
	}
	if o.verbose {
		s.note(fmt.Sprintf("job %v", id))
	}
	if o.showMap {
		if err := p.printMap(ctx, client, id); err != nil {
			s.note(fmt.Sprintf("--display-map: %v", err))
		}
	}
	if spec.OnFailure == job.OnFailureAbort && !o.onFailureSet && !o.ckptSet && !o.private { // otherwise it was said at the start
		s.small = spec.CkptInterval
	}
	return s.run(ctx)
}

// untilTwice calls do, which talks to the cluster before the job exists. It returns the signals that arrive
// meanwhile, to be forwarded to the job. After a second SIGINT or SIGTERM it gives up after lastWait, even if
// the cluster does not answer.
//
// Expected errors: those of do; *apierror.Error when it was given up.
func (p Process) untilTwice(ctx context.Context, do func(context.Context) error) (early []os.Signal, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- do(ctx) }()
	for ends := 0; ; {
		select {
		case err := <-done:
			return early, err
		case s := <-p.Signals:
			early = append(early, s)
			if s != syscall.SIGINT && s != syscall.SIGTERM {
				continue
			}
			if ends++; ends == 2 {
				time.AfterFunc(lastWait, func() {
					cancel(fail(128+int(syscall.SIGINT), "gave up waiting for the cluster; if the job was started anyway, `lam jobs` lists it"))
				})
			}
		}
	}
}

// enoughNodes is how many nodes it takes to agree on the loss of one.
const enoughNodes = 3

// suit chooses defaults that fit the cluster for what the user did not specify. Fewer than three nodes
// cannot agree on a loss, so a job there runs unprotected unless --on-failure says
// otherwise. -oversubscribe becomes a number of ranks per node, and numbers for every
// node or socket become numbers of ranks.
//
// Expected errors: *apierror.Error.
func (p Process) suit(ctx context.Context, client *control.Client, o options, spec *job.Spec) error {
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return err
	}
	for _, text := range strange(nodes, spec) {
		client.Notice(text)
	}
	alive := 0
	for _, n := range nodes {
		if n.State == "alive" {
			alive++
		}
	}
	taken := takenBy(nodes, spec)
	if o.perSocket {
		if spec.PPN, err = perNode(o.ppn, taken); err != nil {
			return err
		}
	}
	if spec.Launcher == "" && o.everywhere() {
		spec.Ranks = max(spec.PPN*len(taken), 1)
	}
	if spec.Launcher != "" && (spec.Slots == 0 || namesHosts(spec)) {
		spec.Slots = max(spec.Slots, slotsOf(nodes, spec), 1) // without nodes the scheduler complains
	}
	if o.oversubscr && spec.PPN == 0 && len(taken) > 0 {
		spec.PPN = (spec.Processes() + len(taken) - 1) / len(taken)
	}
	if !o.onFailureSet && alive < enoughNodes {
		spec.OnFailure = job.OnFailureAbort
		if o.ckptSet && spec.CkptInterval > 0 {
			_, _ = fmt.Fprintf(p.Stderr, "%s: %s cannot agree on the loss of one: the job ends if one dies (3 nodes are needed)\n", p.Name, usertext.Count(alive, "node", "nodes"))
		}
	}
	return checkMaxSlots(o.hosts, spec)
}

// takenBy returns the nodes on which the ranks of a job may start: those that it names,
// else all compute nodes. Those that are not alive are left out; the scheduler complains.
func takenBy(nodes []control.Node, spec *job.Spec) []control.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n control.Node) bool {
		i := slices.IndexFunc(spec.Hosts, func(h job.HostSlots) bool { return h.Node == n.Node })
		switch {
		case n.State != "alive" || i >= 0 && spec.Hosts[i].Spare:
			return true
		case namesHosts(spec):
			return i < 0
		}
		return n.Role != "compute"
	})
}

// namesHosts reports whether a job says where its ranks start.
func namesHosts(spec *job.Spec) bool {
	return slices.ContainsFunc(spec.Hosts, func(h job.HostSlots) bool { return !h.Spare })
}

// perNode turns a number of ranks per socket into one per node.
//
// Expected errors: *apierror.Error when the nodes differ.
func perNode(perSocket int, nodes []control.Node) (int, error) {
	sockets := 0
	for i, n := range nodes {
		if n.Sockets == 0 || i > 0 && n.Sockets != sockets {
			return 0, fail(job.ExitUsage, "ranks per socket: %s has %d sockets, %s has %d; give the ranks per node, with -ppn", nodes[0].Node, nodes[0].Sockets, n.Node, n.Sockets)
		}
		sockets = n.Sockets
	}
	return perSocket * max(sockets, 1), nil
}

// slotsOf counts the slots of the nodes that a job may have. A launcher uses all slots if no number
// of processes is given, and gets every named node: the program may start more processes there.
func slotsOf(nodes []control.Node, spec *job.Spec) int {
	total := 0
	for _, n := range takenBy(nodes, spec) {
		slots := n.Slots
		if i := slices.IndexFunc(spec.Hosts, func(h job.HostSlots) bool { return h.Node == n.Node }); i >= 0 {
			slots = cmp.Or(spec.Hosts[i].Slots, slots)
		}
		total += cmp.Or(spec.PPN, slots)
	}
	return total
}

// AttachOptions are the flags of `lam attach`.
type AttachOptions struct {
	Label      bool   // begin every line with its rank
	OutputFile string // as mpirun's --output-filename
	FromStart  bool   // print the whole output, not only the unread part
}

// Attach takes over the output and the signals of a running job, where the
// client before it stopped, and returns the job's exit code at its end. stdin
// is not taken over.
func Attach(ctx context.Context, p Process, id job.ID, o AttachOptions) int {
	client := p.client()
	var is control.JobDetail
	early, err := p.untilTwice(ctx, func(ctx context.Context) (err error) {
		is, err = client.Job(ctx, id)
		return err
	})
	if err != nil {
		return p.complain(err)
	}
	look := style{files: filesOf(strings.ReplaceAll(o.OutputFile, "%", "%%"))}
	if o.Label {
		look.prefix = rankPrefix
	}
	s := &session{p: p, client: client, id: id, early: early, style: look, late: true, resume: !o.FromStart, ckpt: ckptSignal(is.Spec.CkptSignal)}
	s.key, s.merged, s.p.BatchJob = is.Key, is.Spec.Launcher != "", is.Spec.BatchJob
	return s.run(ctx)
}

func (p Process) print(text string) int {
	if _, err := io.WriteString(p.Stdout, text); err != nil {
		return p.complain(err)
	}
	return 0
}

// complain prints err as one line and returns its exit code.
func (p Process) complain(err error) int {
	if p.allocated() && errors.Is(err, control.ErrNoDaemon) {
		err = fmt.Errorf("%w; `lam srun PROGRAM` runs a program on the nodes of this job", err)
	}
	_, _ = fmt.Fprintf(p.Stderr, "%s: %v\n", p.Name, err) // nowhere to report it
	return apierror.ExitCode(err)
}
