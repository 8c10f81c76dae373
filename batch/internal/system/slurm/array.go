package slurm

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// What squeue adds to the names of waiting tasks, and to their dependencies.
var (
	throttleSuffix   = regexp.MustCompile(`%\d+`)
	dependencySuffix = regexp.MustCompile(`(_\*)?\(\w+\)`)
)

// keepTurn makes the waiting tasks of an array that runs one task at a time wait for the end of this one, whose record
// is r. Each may continue the work of the one before, and Slurm would start the next between two runs of this one.
func (s *Job) keepTurn(ctx context.Context, r map[string]string) error {
	array := s.Getenv("SLURM_ARRAY_JOB_ID")
	if array == "" || r["ArrayTaskThrottle"] != "1" {
		return nil
	}
	squeue := []string{"--noheader", "--all", "--states=PENDING", "--jobs=" + array, "--format=%i|%E"}
	text, err := s.Run(ctx, append(s.clientEnv(), "SLURM_BITSTR_LEN=0"), system.Locate("squeue", s.Getenv), squeue...)
	own := "afterany:" + s.ID()
	for line := range strings.Lines(text) {
		tasks, before, _ := strings.Cut(strings.TrimSpace(line), "|")
		after := strings.FieldsFunc(dependencySuffix.ReplaceAllString(before, ""), func(c rune) bool { return c == ',' })
		if !slices.Contains(after, own) {
			_, failed := s.Control(ctx, "update", "JobId="+throttleSuffix.ReplaceAllString(tasks, ""), "Dependency="+strings.Join(append(after, own), ","))
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return fmt.Errorf("the next task of the array would overtake this one: %w", err)
	}
	return nil
}

// ensureTurn is keepTurn before a requeue, unless that has succeeded.
func (s *Job) ensureTurn(ctx context.Context) error {
	if s.turnKept || s.Getenv("SLURM_ARRAY_JOB_ID") == "" {
		return nil
	}
	r, err := s.record(ctx)
	if err != nil {
		return err
	}
	return s.keepTurn(ctx, r)
}
