package bench

// The part "resumed": what intercepting stat(2) costs a job after a restore has recreated one of its files.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// resumedPart compares the wall time of workloads in a job that was stopped and resumed with that in one that was not.
type resumedPart struct{ s *speed }

func (p resumedPart) run(ctx context.Context, _ int) error {
	s, top := p.s, p.s.path("resumed")
	errs := []error{scripts(s.dir)}
	for _, w := range []workload{
		{name: "build", what: "configure and make, %d in a row", count: 1, tools: "autoconf make cc tar", bar: 1.2},
		{name: "numpy", what: "%d times import numpy", count: 10, tools: "python3", bar: 1.2},
		{name: "stats", what: "%d calls of stat", count: 100000, tools: "perl"},
	} {
		title := w.name + ": " + fmt.Sprintf(w.what, w.count) + ", resumed"
		if tool := w.missing(); tool != "" {
			s.add(title, "", Sample{}, "skipped: "+tool+" is not installed")
		} else if err := p.compare(ctx, w, title, filepath.Join(top, w.name)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", w.name, err))
			s.add(title, "", Sample{}, "FAILED")
		}
	}
	return errors.Join(append(errs, os.RemoveAll(top))...)
}

func (p resumedPart) compare(ctx context.Context, w workload, title, dir string) error {
	s := p.s
	if err := s.makeInput(ctx, w, dir); err != nil {
		return err
	}
	way := func(stop bool, c *fileCosts) turn {
		launch := func(run string) []string {
			return []string{s.path("resumed.sh"), strconv.FormatBool(stop), s.Lam, filepath.Join(run, "checkpoints"), s.path(meter), "supervised"}
		}
		return func(ctx context.Context, _ string) error {
			_, err := s.runWorkload(ctx, w, dir, "work", launch, c)
			return err
		}
	}
	var before, after fileCosts
	if err := s.inTurns(ctx, way(false, &before), way(true, &after)); err != nil {
		return err
	}
	s.add(title, "s", after.wall, fmt.Sprintf("supervisor %.2f s", after.supervisor.Median))
	s.add("  undisturbed", "s", before.wall, fmt.Sprintf("supervisor %.2f s", before.supervisor.Median))
	s.ratio("ratio", after.wall, before.wall, w.bar)
	return nil
}
