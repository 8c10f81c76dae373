package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/web"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

// demoLimit bounds the whole demonstration.
const demoLimit = 10 * time.Minute

// maxDemoRanks is how many ranks the demonstration uses at most.
const maxDemoRanks = 4

const demoLong = `Build a NAS kernel, boot a cluster on this machine, and run the kernel three
times: undisturbed, with a node powered off midway, and restarted from its images. It
ends with 0 only if the results are bit-for-bit identical. It prints the address of a
live page, and leaves nothing behind.`

func newDemo(a *App) *cobra.Command {
	d := &demo{app: a}
	cmd := &cobra.Command{
		Use:  "demo",
		Long: demoLong,
		Args: cmdline.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), demoLimit)
			defer cancel()
			return d.run(ctx)
		},
	}
	f := cmd.Flags()
	f.StringVar(&d.kernel, "kernel", "cg.B", "NAS program and class: one of "+bench.Kernels+", with S W A B C")
	f.IntVar(&d.ranks, "ranks", 0, "number of ranks, a power of two (default: the cores, at most 4)")
	f.Var(usertext.DurationFlag(&d.interval, 0), "ckpt-interval", "time between checkpoints (default: a fifth of the undisturbed run)")
	return cmd
}

// demo is one demonstration. Its steps fill in the result.
type demo struct {
	app      *App
	kernel   string
	ranks    int
	interval time.Duration

	start   time.Time
	dir     string // private
	program string
	length  time.Duration // how long the kernel is expected to run
	cluster *bench.Cluster
	result  demoResult
	tellMu  sync.Mutex // lines of the program and of the cluster come at any time
}

// demoResult is what `lam demo -o json` prints at the end. Times are in
// seconds but for those that end in _ms.
type demoResult struct {
	Kernel          string             `json:"kernel"`
	Ranks           int                `json:"ranks"`
	Undisturbed     float64            `json:"undisturbed_s"`
	Disturbed       float64            `json:"disturbed_s"`
	Lost            job.NodeID         `json:"lost"`
	Epochs          int                `json:"epochs"`
	Recoveries      int                `json:"recoveries"`
	Bill            map[string]float64 `json:"bill_ms"`
	PauseMS         float64            `json:"pause_ms"`          // of the recovery, without detection and fence
	RestartMS       float64            `json:"restart_ms"`        // whole-job restart from images
	RestartRebootMS float64            `json:"restart_reboot_ms"` // the same with halt and boot
	Digits          string             `json:"digits"`
	Equal           bool               `json:"equal"`
}

func (d *demo) run(ctx context.Context) error {
	d.start = time.Now()
	if err := d.prepare(ctx); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(d.dir) }()
	err := d.boot(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if herr := d.cluster.Halt(ctx); herr != nil {
			d.app.Note("the cluster of the demonstration could not be ended: %v", herr)
		}
	}()
	defer d.show(ctx)()
	for _, step := range []func(context.Context) error{d.undisturbed, d.disturbed, d.restarted} {
		if err := step(ctx); err != nil {
			return interrupted(ctx, err)
		}
	}
	if err := d.report(); err != nil {
		return err
	}
	if !d.result.Equal {
		return cmdline.WithExit(job.ExitInternal, errors.New("the digits of the runs differ"))
	}
	return nil
}

// interrupted returns why a step failed: the time limit, Ctrl-C, or else err.
func interrupted(ctx context.Context, err error) error {
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return cmdline.WithExit(job.ExitInternal, fmt.Errorf("the demonstration took more than %v and was ended: %w", demoLimit, err))
	case ctx.Err() != nil:
		return cmdline.WithExit(cmdline.ExitInterrupted, errors.New("interrupted; the cluster of the demonstration is ended"))
	}
	return err
}

// tell prints one line of the story, with the time since the start. With -o
// json the story goes to stderr.
func (d *demo) tell(format string, args ...any) {
	w := d.app.Stdout
	if d.app.Format == cmdline.FormatJSON {
		w = d.app.Stderr
	}
	d.tellMu.Lock()
	defer d.tellMu.Unlock()
	_, _ = fmt.Fprintf(w, "%6.1fs  %s\n", time.Since(d.start).Seconds(), fmt.Sprintf(format, args...)) // only a story
}

// head prints the title of a step.
func (d *demo) head(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if d.app.Color && d.app.Format != cmdline.FormatJSON {
		text = "\x1b[1m" + text + "\x1b[0m"
	}
	d.tell("%s", text)
}

// prepare checks the options, installs what is missing and builds the kernel.
func (d *demo) prepare(ctx context.Context) error {
	cores := runtime.NumCPU()
	if d.ranks == 0 {
		for d.ranks = 1; d.ranks*2 <= min(cores, maxDemoRanks); d.ranks *= 2 {
		}
	}
	if d.ranks < 1 || d.ranks&(d.ranks-1) != 0 || d.ranks > 64 {
		return cmdline.Usage("--ranks %d: a power of two up to 64", d.ranks)
	}
	if d.ranks > cores {
		d.app.Note("%d ranks on %d cores: MPI polls busily, so this takes long", d.ranks, cores)
	}
	if err := d.install(ctx); err != nil {
		return err
	}
	var err error
	if d.dir, err = os.MkdirTemp("", "lamdemo"); err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	d.head("build %s for %d ranks", d.kernel, d.ranks)
	if err := bench.Build(ctx, d.dir, d.kernel); err != nil {
		_ = os.RemoveAll(d.dir)
		return cmdline.WithExit(job.ExitUsage, err)
	}
	d.program = filepath.Join(d.dir, d.kernel)
	d.result.Kernel, d.result.Ranks = d.kernel, d.ranks
	return nil
}

// install gets an MPI and a compiler if they are missing: with apt when run as root; otherwise it prints
// instructions.
func (d *demo) install(ctx context.Context) error {
	missing := needMPI(ctx)
	if missing == nil {
		return nil
	}
	apt, err := exec.LookPath("apt-get")
	if err != nil || d.app.Env.UID != 0 {
		return cmdline.WithExit(job.ExitNoNodes, fmt.Errorf("%w; please run: sudo %s", missing, mpich.Install))
	}
	d.head("install MPICH: %s", mpich.Install)
	for _, args := range [][]string{{"update", "-qq"}, strings.Fields(mpich.Install)[1:]} {
		cmd := exec.CommandContext(ctx, apt, args...)
		cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
		if said, err := cmd.CombinedOutput(); err != nil {
			return cmdline.WithExit(job.ExitNoNodes, fmt.Errorf("apt-get %s: %w: %s", args[0], err, lastLine(string(said))))
		}
	}
	if err := needMPI(ctx); err != nil {
		return cmdline.WithExit(job.ExitNoNodes, fmt.Errorf("after the installation: %w", err))
	}
	return nil
}

// needMPI says what is missing to build programs for MPICH.
func needMPI(ctx context.Context) error {
	_, err := mpich.Compiler(ctx)
	if err == nil {
		_, err = exec.LookPath("gcc")
	}
	if err == nil {
		_, err = os.Stat("/usr/include/stdio.h")
	}
	return err
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// boot starts a node for every rank, at least two, and a spare.
func (d *demo) boot(ctx context.Context) error {
	lam, err := cmdline.FindProgram("lam")
	if err != nil {
		return err
	}
	nodes := max(2, d.ranks)
	d.head("boot %d nodes and a spare on this machine", nodes)
	d.cluster, err = bench.Boot(ctx, bench.BootOptions{Lam: lam, Dir: d.dir, Nodes: nodes, Spares: 1, Slots: 1})
	if err != nil {
		return err
	}
	list, err := d.cluster.Client().Nodes(ctx)
	if err != nil {
		return err
	}
	for _, n := range list {
		d.tell("  %-4s %-12s %s, %s", n.Node, n.Addr, n.State, n.Role)
	}
	return nil
}

// awaitEpochs returns once the job has committed n epochs, or has ended.
func (d *demo) awaitEpochs(ctx context.Context, id job.ID, n int) error {
	seen := 0
	_, err := d.cluster.AwaitEvent(ctx, 0, func(e control.Event) bool {
		if e.Job == id && e.Event == "checkpoint.committed" {
			seen++
		}
		return seen >= n || e.Job == id && e.Event == "job.ended"
	})
	return err
}

// show serves the page of the demonstration's cluster until stop is called. The story does
// not depend on it.
func (d *demo) show(ctx context.Context) (stop func()) {
	ln, err := web.Listen(ctx, 0)
	if err != nil {
		d.app.Note("%v", err)
		return func() {}
	}
	page := web.New(d.cluster.Client())
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- page.Serve(ctx, ln) }()
	d.tell("  watch it: %s", page.Address(ln))
	return func() {
		cancel()
		if err := <-done; err != nil {
			d.app.Note("%v", err)
		}
	}
}
