package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// SpeedParts names the parts of a Suite that compare programs of real size with what the disk and
// the network can do. They run after AllParts, in this order. The part "speed" is all of them.
const SpeedParts = "durable cold rollback stalls spare move files"

// Targets of SpeedParts: ratios, unless they have a unit. Those of "files" are in files.go.
const (
	durableBar  = 1.15
	coldBar     = 1.2
	rollbackBar = 0.1
	spareBar    = 2.0
	calmMoveS   = 1.0
	busyMoveBar = 1.3
)

// speed is the measurement of sizedParts. Every run has its own program and cluster, so that none
// finds the memory, the images or the caches of another.
type speed struct {
	*Suite
	rows
	rounds    int
	wholeJobs int               // rounds of wholeJobPart
	broken    map[string]string // other checkpointers that do not run here, and why
}

// speedPart is one of sizedParts.
type speedPart struct {
	run  func(ctx context.Context, mb int) error
	once bool // only for the largest size
	most int  // larger sizes are reduced to this; 0: none is
	cost bool // only for CostMB

	// What it needs, in multiples of a rank's memory. A rank has two copies beside it, and two or
	// three epochs on the disk.
	memory, disk int
}

// sizes are the megabytes of a rank with which p is measured.
func (p speedPart) sizes(s *Suite) []int {
	switch mb := slices.Max(s.SizesMB); {
	case p.cost:
		return []int{s.CostMB}
	case p.once:
		return []int{min(mb, cmp.Or(p.most, mb))}
	}
	return s.SizesMB
}

func (s *speed) parts() map[string]speedPart {
	return map[string]speedPart{
		"durable":  {run: s.durable, memory: 3, disk: 2},
		"cold":     {run: s.cold, memory: 3, disk: 2},
		"rollback": {run: s.rollback, memory: 4, disk: 4},
		"stalls":   {run: s.stalls, memory: 6, disk: 7},
		"spare":    {run: s.spare, once: true, memory: 6, disk: 7},
		"move":     {run: s.move, memory: 6, disk: 11},
		"files":    {run: s.files, once: true},
		"resumed":  {run: resumedPart{s}.run, once: true},
		"steps":    {run: networkPart{s}.steps, once: true},
		"connects": {run: networkPart{s}.connects, once: true},
		"quiet":    {run: networkPart{s}.quiet, once: true},
		"inplace":  {run: s.inPlace, memory: 3, disk: 2},
		"srun":     {run: s.srun, once: true, most: 1500, memory: 3},
		"wide":     {run: s.wide, once: true},
		"idle":     {run: s.idle, once: true},
		"crowd":    {run: s.crowd, once: true},
		"huge":     {run: s.huge, once: true, most: 256, memory: 6, disk: 7},
		"serial":   {run: s.serial, once: true, memory: 3, disk: 3},
		LAMMPSPart: {run: lammpsPart{s}.run, once: true},

		"cost-meter":   {run: costPart{s}.calibrate, cost: true, memory: 2, disk: 2},
		"cost-node":    {run: costPart{s}.node, cost: true, memory: 5, disk: 7},
		"cost-cluster": {run: costPart{s}.cluster, cost: true, memory: 7, disk: 13},
		"cost-few":     {run: costPart{s}.few, cost: true, memory: 7, disk: 7},
		"cost-idle":    {run: costPart{s}.idle, once: true},
		"cost-growth":  {run: costPart{s}.growth, memory: 5, disk: 5},
		"cost-rivals":  {run: costPart{s}.rivals, cost: true, memory: 5, disk: 7},
		"cost-move":    {run: costPart{s}.move, cost: true, memory: 7, disk: 11},
		defaultPart:    {run: sbatchPart{s}.disturbances, cost: true, memory: 7, disk: 13},
		wholeJobPart:   {run: sbatchPart{s}.wholeJob, cost: true, memory: 7, disk: 13},
	}
}

// wants reports whether a part is among those that Run measures.
func (s *Suite) wants(part string) bool {
	if part == "lost" {
		part = "cost-cluster"
	}
	in := func(group, parts string) bool { return slices.Contains(s.Parts, group) && hasWord(parts, part) }
	return len(s.Parts) == 0 && !hasWord(namedParts, part) || slices.Contains(s.Parts, part) ||
		in("hostnet", networkParts) || in("speed", SpeedParts) || in("full", "durable cost-cluster "+fullParts) ||
		in("cost", costParts) || in("lost", "cost-cluster")
}

// wanted returns those of some parts that are asked for.
func (s *Suite) wanted(parts string) []string {
	return slices.DeleteFunc(strings.Fields(parts), func(p string) bool { return !s.wants(p) })
}

// room is what a machine has free, in MB.
type room struct {
	dir          string
	memory, disk int
	inMemory     bool // dir is on no disk
}

func roomAt(dir string) (room, error) {
	fs, err := filesys.Stat(dir)
	if err != nil {
		return room{}, err
	}
	text, err := os.ReadFile("/proc/meminfo")
	kib, _ := procfs.Counter(text, "MemAvailable:")
	return room{dir: dir, memory: int(kib >> 10), disk: int(fs.Free >> 20), inMemory: fs.Kind.InMemory()}, err
}

// fits refuses a part that would measure a lack of memory, or fill the disk.
func (r room) fits(name string, p speedPart, mb int) error {
	flag := "-sizes"
	if p.cost {
		flag = "-cost-mb"
	}
	switch {
	case p.disk > 0 && r.inMemory:
		return fmt.Errorf("part %s needs a disk, but %s is in memory: set TMPDIR to a directory on a disk", name, r.dir)
	case p.memory*mb > r.memory:
		return fmt.Errorf("part %s needs %d MB of memory at %d MB a rank, and %d are available: choose %s up to %d",
			name, p.memory*mb, mb, r.memory, flag, r.memory/p.memory)
	case p.disk*mb > r.disk:
		return fmt.Errorf("part %s needs %d MB in %s at %d MB a rank, and %d are free: set TMPDIR, or choose %s up to %d",
			name, p.disk*mb, r.dir, mb, r.disk, flag, r.disk/p.disk)
	}
	return nil
}

// check refuses, before any work, what the machine has no room for.
func (s *speed) check() error {
	r, err := roomAt(s.dir)
	for _, name := range s.wanted(sizedParts) {
		p := s.parts()[name]
		err = cmp.Or(err, r.fits(name, p, slices.Max(p.sizes(s.Suite))))
	}
	if s.wants("files") {
		err = cmp.Or(err, s.checkFiles(r))
	}
	if err != nil {
		return fmt.Errorf("bench: %w", err)
	}
	return nil
}

// measure runs the parts that are asked for. One that fails does not keep the others from running.
func (s *speed) measure(ctx context.Context) error {
	names := s.wanted(sizedParts)
	if len(names) == 0 {
		return nil
	}
	if err := Build(ctx, s.dir, heap, churn, scribe, meter, huge, step, threads, Trips); err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		p := s.parts()[name]
		for _, mb := range p.sizes(s.Suite) {
			began := time.Now()
			what := name
			if p.memory > 0 {
				what = fmt.Sprintf("%s, %d MB", name, mb)
			}
			s.Log.Info().Str("part", what).Msg("measuring")
			if err := p.run(ctx, mb); err != nil {
				errs = append(errs, fmt.Errorf("bench: %s: %w", what, err))
				s.add(what, "", Sample{}, "FAILED")
			}
			if ctx.Err() != nil {
				return errors.Join(errs...)
			}
			s.Log.Info().Str("part", what).Stringer("took", time.Since(began).Round(100*time.Millisecond)).Msg("done")
		}
	}
	return errors.Join(errs...)
}

// turn is one run of a comparison. It has an empty directory to itself.
type turn func(ctx context.Context, dir string) error

// turnLimit ends a run that hangs.
const turnLimit = 30 * time.Minute

// inTurns does each run once in every round; the first changes from round to round.
func (s *speed) inTurns(ctx context.Context, turns ...turn) error {
	for round := range s.rounds {
		for i := range turns {
			if err := s.take(ctx, turns[(i+round)%len(turns)]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *speed) take(ctx context.Context, t turn) error {
	limit := turnLimit
	if s.wants(LAMMPSPart) {
		limit += 2 * s.LAMMPSTime
	}
	if s.wants(wholeJobPart) {
		limit += s.CostTime
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no end after %v", limit))
	defer cancel()
	dir, err := os.MkdirTemp(s.dir, "")
	if err != nil {
		return err
	}
	// The disk is not to be busy with this run's deletions during the next.
	return errors.Join(t(ctx, dir), os.RemoveAll(dir), syncPath(s.dir))
}

// ratio adds a row that divides two samples round by round; with a bar, their median shall be at most that.
func (l *rows) ratio(name string, ours, theirs Sample, bar float64) {
	ratios := Summarize(Ratios(ours.Values, theirs.Values))
	if bar == 0 || ratios.N == 0 {
		l.add("  "+name, "", ratios, "")
		return
	}
	l.judge("  "+name, "", ratios, bar, fmt.Sprintf("<= %g", bar), "")
}
