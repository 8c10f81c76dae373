package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// The node that the part "serial" projects for. It has a rank on each core.
const largeCores, largeGB = 128, 400

// split is a time by Amdahl's law: serial + parallel/cores.
type split struct{ serial, parallel float64 }

// splitOf fits a split to the times on one core and on two. Where noise puts them outside the law, that on two holds.
func splitOf(one, two float64) split {
	two = max(0, two)
	serial := min(two, max(0, 2*two-one))
	return split{serial, 2 * (two - serial)}
}

func (t split) on(cores float64) float64 { return t.serial + t.parallel/cores }

// trial is a phase of a job on one core and on two, with next to no memory and with much.
type trial struct{ bare, laden [2]float64 }

// projected is the time on the large node, if that of the bare job grows with its ranks, and the rest with its memory.
func (t trial) projected(ranks, mb int) float64 {
	ofRanks, ofMemory := splitOf(t.bare[0], t.bare[1]), splitOf(t.laden[0]-t.bare[0], t.laden[1]-t.bare[1])
	return ofRanks.on(largeCores)*largeCores/float64(ranks) + ofMemory.on(largeCores)*largeGB*1024/float64(mb)
}

// onCores makes a turn whose processes, with all that they start, have only n cores.
func onCores(n int, t turn) turn {
	return func(ctx context.Context, dir string) error {
		runtime.LockOSThread() // a child inherits the cores of the thread that starts it
		defer runtime.UnlockOSThread()
		var all, few unix.CPUSet
		if err := unix.SchedGetaffinity(0, &all); err != nil {
			return err
		}
		for cpu := 0; few.Count() < min(n, all.Count()); cpu++ {
			if all.IsSet(cpu) {
				few.Set(cpu)
			}
		}
		if err := unix.SchedSetaffinity(0, &few); err != nil {
			return err
		}
		return errors.Join(t(ctx, dir), unix.SchedSetaffinity(0, &all))
	}
}

// serialPhases are names from the events. Each group begins with its total.
func serialPhases() []string {
	return []string{"stall freeze capture copy resume", "write", "recovery stage start restore release"}
}

// serial times the phases of a job on one core and on two. The job has one node and no second replica: two
// nodes would keep two cores busy, however serial each of them is.
func (s *speed) serial(ctx context.Context, mb int) error {
	if err := OpenMPI("").Build(ctx, s.dir, wide); err != nil {
		return err
	}
	each := max(1, mb/s.PerNode)
	timed := func(cores, mb int, f findings) turn {
		l := load{program: wide, mb: mb, flags: []string{"--replicas", "1", "-x", "OMPI_MCA_btl=tcp,self"}}
		return onCores(cores, s.talking(l, 1, s.PerNode, func(ctx context.Context, j *churning) error {
			e, err := j.committed(ctx)
			if err != nil {
				return err
			}
			bill, err := j.restarted(ctx)
			for phase := range strings.FieldsSeq(serialPhases()[0] + " " + serialPhases()[1]) {
				f.add(phase, phases(e)[phase]/1000)
			}
			for phase := range strings.FieldsSeq(serialPhases()[2]) {
				f.add(phase, bill[strings.Replace(phase, "recovery", "total", 1)]/1000)
			}
			return err
		}))
	}
	bare, laden := [2]findings{{}, {}}, [2]findings{{}, {}}
	if err := s.inTurns(ctx, timed(1, 1, bare[0]), timed(2, 1, bare[1]), timed(1, 1+each, laden[0]), timed(2, 1+each, laden[1])); err != nil {
		return err
	}
	s.serialRows(bare, laden, each*s.PerNode)
	return nil
}

// serialRows adds the shares and the projections, round by round. The laden job had mb more than the bare one.
func (s *speed) serialRows(bare, laden [2]findings, mb int) {
	for _, group := range serialPhases() {
		var projected Sample
		for i, phase := range strings.Fields(group) {
			var shares Sample
			for round := range laden[1][phase].N {
				at := func(f [2]findings) [2]float64 {
					return [2]float64{f[0][phase].Values[round], f[1][phase].Values[round]}
				}
				t := trial{at(bare), at(laden)}
				if whole := splitOf(t.laden[0], t.laden[1]); whole.on(1) > 0 {
					shares.Add(100 * whole.serial / whole.on(1))
				}
				if i == 0 {
					projected.Add(t.projected(s.PerNode, mb))
				}
			}
			name := "  " + phase
			if i == 0 {
				name = fmt.Sprintf("serial share of the %s, %d ranks, %d MB", phase, s.PerNode, mb)
			}
			s.add(name, "%", shares, fmt.Sprintf("%.3f s on one core, %.3f on two; without the memory %.3f and %.3f",
				laden[0][phase].Median, laden[1][phase].Median, bare[0][phase].Median, bare[1][phase].Median))
		}
		s.add(fmt.Sprintf("  projection for %d cores and %d GB", largeCores, largeGB), "s", projected, "by Amdahl's law; not measured")
	}
}
