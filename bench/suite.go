package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
)

// Suite measures lampause on this machine. Fields are read by Run only.
type Suite struct {
	Lam     string // the lam program; lamd stands next to it
	Ranks   int    // a power of two, not more than the cores; 0: as many as possible, at most 4
	Rounds  int    // pairs per comparison and repetitions of a recovery; 0: 5, and 3 in SpeedParts
	MB      int    // memory of all ranks together for stall and recovery, in MB; 0: 500
	Kernels []string
	Parts   []string // of AllParts, FabricPart, SpeedParts and FullParts; empty: all. LAMMPSPart must be named
	Log     zerolog.Logger

	SizesMB []int // memory of a rank in SpeedParts; empty: 250 and 2500

	// Of FullParts and LAMMPSPart.
	PerNode        int           // ranks a node; 0: 64
	LAMMPSTime     time.Duration // of one run; 0: 20 minutes
	LAMMPSInterval time.Duration // between its checkpoints; 0: the default of lam sbatch

	// WithSlurm calls do once, with a directory that the nodes of a Slurm share, and with the variables by
	// which its commands find it; or it says why there is none. Without it, parts that need Slurm are skipped.
	WithSlurm func(do func(dir string, env []string)) error

	// Of the parts "hostnet", "default" and "cost-job". WithNodes is WithSlurm for nodes with links of their own, which
	// LAMMPSPart prefers.
	WithNodes func(do func(Nodes)) error

	// Of the parts "cost", "default" and "cost-job".
	CostMB   int           // memory of a rank; 0: 500
	CostTime time.Duration // for which "cost-job" watches its job; 0: 20 minutes

	// Of the part "ofi": the directories with mpicc and mpiexec of MPIs that load libfabric, separated by commas. An empty
	// one is the system's Open MPI.
	SiteMPIs string

	// Of the part "files".
	FilesOnly     []string      // names of workloads; empty: all
	FilesScale    float64       // multiplies their sizes; 0: 1
	FilesInterval time.Duration // between checkpoints; 0: the default of lam batch

	dir     string
	cluster *Cluster
	result  Result
	nap     int // milliseconds for which ranks sleep between two looks at a message; 0: they spin
}

// DefaultKernels are compared with the MPI's own launcher: cg sends small messages
// all the time, mg large ones, ep hardly any.
const DefaultKernels = "cg.A cg.B mg.A ep.A"

// AllParts names the parts of a Suite that come before SpeedParts, in the order in which they run.
const AllParts = "launch near far overhead stall recovery restart nodes"

// Result is what a Suite measured. Absent parts were not asked for.
type Result struct {
	Machine  Machine      `json:"machine"`
	Ranks    int          `json:"ranks"`
	Launch   *Launch      `json:"launch,omitempty"`
	Compared []Comparison `json:"compared,omitempty"`
	Overhead *Overhead    `json:"overhead,omitempty"`
	Stall    *Stall       `json:"stall,omitempty"`
	Recovery *Recovery    `json:"recovery,omitempty"`
	Restart  *Restart     `json:"restart,omitempty"`
	Sizes    []Size       `json:"sizes,omitempty"`
	Fabric   []Comparison `json:"fabric,omitempty"`

	speed []Row // of SpeedParts
}

// Overhead compares runs with and without checkpoints, in seconds.
type Overhead struct {
	IntervalS float64 `json:"interval_s"`
	DirtyMB   int     `json:"dirty_mb"` // per rank and interval, about
	WithS     Sample  `json:"with_s"`
	WithoutS  Sample  `json:"without_s"`
	RatioOf   Sample  `json:"ratio"`
	Epochs    int     `json:"epochs"` // committed in all runs together

	// CostMS is for how long the ranks are held up by one checkpoint of a job that has had
	// some: stall, writing and copies.
	CostMS Sample `json:"cost_ms"`
}

// Stall is what checkpoints of MB megabytes cost, per part in milliseconds.
type Stall struct {
	MB    int               `json:"mb"`
	Parts map[string]Sample `json:"parts_ms"` // stall_ms, freeze_ms, ..., write_ms
}

// Recovery is what node losses cost, per part in milliseconds.
type Recovery struct {
	MB      int               `json:"mb"`
	Parts   map[string]Sample `json:"parts_ms"` // detect, agree, ..., total
	PauseMS Sample            `json:"pause_ms"` // without detection and fence
	Equal   bool              `json:"equal"`    // the digests agree with an undisturbed run

	// From the power-off until the ranks run again, for nodes that did not lead and for leaders.
	SilentMS Sample `json:"silent_ms"`
	LeaderMS Sample `json:"leader_ms"`
}

// Restart is the whole-job restart from the same images, in milliseconds.
type Restart struct {
	RestartMS      Sample  `json:"restart_ms"`
	RebootMS       Sample  `json:"reboot_ms"`
	PauseToRestart float64 `json:"pause_to_restart"` // medians; 0 when recovery was not measured
	PauseToReboot  float64 `json:"pause_to_reboot"`
}

// Run measures and returns what it has, also with an error.
//
// Expected errors: ErrTooFewCores; mpich.ErrMissing; those of the commands.
func (s *Suite) Run(ctx context.Context) (Result, error) {
	fast := &speed{Suite: s, rounds: cmp.Or(s.Rounds, 3), wholeJobs: cmp.Or(s.Rounds, 1), broken: map[string]string{}}
	if err := s.complete(); err != nil {
		return Result{}, err
	}
	dir, err := os.MkdirTemp("", "lambench")
	if err != nil {
		return Result{}, fmt.Errorf("bench: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s.dir = dir
	if err := fast.check(); err != nil {
		return Result{}, err
	}
	s.result = Result{Machine: ThisMachine(), Ranks: s.Ranks}
	if s.result.Machine.Busy() {
		s.Log.Warn().Float64("load", s.result.Machine.Load).Msg("the machine is not quiet; the figures will be worse than they could be")
	}
	if err = s.runShared(ctx); err == nil {
		site := siteComparison{suite: s}
		err = errors.Join(site.measure(ctx), s.compareFabric(ctx), fast.measure(ctx))
		s.result.speed = slices.Concat(site.rows.list, fast.list)
	}
	return s.result, err
}

// runShared measures those of AllParts that are asked for, which share one cluster.
func (s *Suite) runShared(ctx context.Context) (err error) {
	names := s.wanted(AllParts)
	if len(names) == 0 {
		return nil
	}
	if err := Build(ctx, s.dir, Ballast); err != nil {
		return err
	}
	// One node per rank and a spare: at least three, to agree on a loss.
	s.cluster, err = Boot(ctx, BootOptions{Lam: s.Lam, Dir: s.dir, Nodes: max(2, s.Ranks), Spares: 1, Slots: 1})
	if err != nil {
		return err
	}
	defer func() {
		if err := s.cluster.Halt(ctx); err != nil {
			s.Log.Error().Err(err).Msg("cluster not ended")
		}
	}()
	for _, name := range names {
		s.Log.Info().Str("part", name).Msg("measuring")
		if err := s.part(name)(ctx); err != nil {
			return fmt.Errorf("bench: %s: %w", name, err)
		}
	}
	return nil
}

func (s *Suite) part(name string) func(context.Context) error {
	switch name {
	case "launch":
		return s.launch
	case "near":
		return s.compareNear
	case "far":
		return s.compareFar
	case "overhead":
		return s.overhead
	case "stall":
		return s.stall
	case "recovery":
		return s.recovery
	case "nodes":
		return s.nodes
	default:
		return s.restart
	}
}

func (s *Suite) complete() error {
	cores := runtime.NumCPU()
	if s.Ranks == 0 {
		for s.Ranks = 1; s.Ranks*2 <= min(cores, 4); s.Ranks *= 2 {
		}
	}
	if s.Ranks > cores {
		return fmt.Errorf("%w (%d ranks, %d cores)", ErrTooFewCores, s.Ranks, cores)
	}
	s.Rounds, s.MB = cmp.Or(s.Rounds, 5), cmp.Or(s.MB, 500)
	if len(s.Kernels) == 0 {
		s.Kernels = strings.Fields(DefaultKernels)
	}
	for _, p := range s.Parts {
		if known := AllParts + " " + FabricPart + " " + sitePart + " " + sizedParts + " speed full hostnet cost lost"; !hasWord(known, p) {
			return fmt.Errorf("bench: part %q: not one of %s", p, known)
		}
	}
	if len(s.SizesMB) == 0 {
		s.SizesMB = []int{250, 2500}
	}
	if least, most := slices.Min(s.SizesMB), slices.Max(s.SizesMB); least < 10 || most > megabyte {
		return fmt.Errorf("bench: sizes %v: each must be from 10 to %d MB", s.SizesMB, megabyte)
	}
	s.PerNode, s.LAMMPSTime = cmp.Or(s.PerNode, 64), cmp.Or(s.LAMMPSTime, 20*time.Minute)
	if s.PerNode < 1 || s.LAMMPSTime < 0 {
		return fmt.Errorf("bench: %d ranks a node, %v of LAMMPS: both must be positive", s.PerNode, s.LAMMPSTime)
	}
	if s.LAMMPSInterval < 0 {
		return fmt.Errorf("bench: %v between the checkpoints of LAMMPS: must be positive", s.LAMMPSInterval)
	}
	s.CostMB, s.CostTime = cmp.Or(s.CostMB, 500), cmp.Or(s.CostTime, 20*time.Minute)
	if s.CostMB < 10 || s.CostMB > megabyte || s.CostTime < time.Second {
		return fmt.Errorf("bench: cost at %d MB, over %v: want from 10 to %d MB, and a second or more", s.CostMB, s.CostTime, megabyte)
	}
	if s.Rounds < 0 {
		return fmt.Errorf("bench: %d rounds: at least one is needed", s.Rounds)
	}
	if cores < 2 && len(s.wanted("rollback stalls spare move steps huge serial "+FabricPart+" "+costParts+" "+defaultPart+" "+wholeJobPart)) > 0 {
		return fmt.Errorf("%w (2 ranks, 1 core)", ErrTooFewCores)
	}
	return nil
}

func (s *Suite) path(program string) string { return filepath.Join(s.dir, program) }

// digestEvery is how many steps a digest is printed after: often enough that
// one is on its way at any moment of a recovery, seldom enough that printing is
// not what is measured.
const digestEvery = "500"

// ballastArgs are the arguments of the ballast program with mb megabytes in all.
func (s *Suite) ballastArgs(dirtyKB float64, steps int) []string {
	args := []string{s.path(Ballast), strconv.Itoa(max(1, s.MB/s.Ranks)), strconv.FormatFloat(dirtyKB, 'g', -1, 64), strconv.Itoa(steps)}
	if s.nap > 0 {
		return append(args, "1", strconv.Itoa(s.nap))
	}
	return append(args, digestEvery)
}

// endless is a number of steps that no measurement reaches.
const endless = 1 << 30

// background starts a ballast job that lasts until kill is called.
func (s *Suite) background(ctx context.Context) (r *Run, kill func(), err error) {
	r, err = s.cluster.Submit(ctx, Ballast, nil, lamArgs(s.Ranks, 1, "off", s.ballastArgs(64, endless)...)...)
	if err != nil {
		return nil, nil, err
	}
	kill = sync.OnceFunc(func() {
		if err := r.Kill(ctx); err != nil {
			s.Log.Warn().Err(err).Stringer("job", r.ID).Msg("job not ended")
		}
	})
	if _, err = s.cluster.AwaitState(ctx, r.ID, job.Running); err != nil {
		kill()
	}
	return r, kill, err
}
