package main

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestPartsUnderSbatch sees that the parts give all their figures, whatever they are.
func TestPartsUnderSbatch(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	bin := t.TempDir()
	if err := progtest.Programs(t.Context(), "../..", bin); err != nil {
		t.Fatal(err)
	}
	s := &bench.Suite{
		Lam: filepath.Join(bin, "lam"), Rounds: 1, CostMB: 20, CostTime: time.Second, Parts: []string{"default", "cost-job"},
		WithNodes: func(do func(bench.Nodes)) error {
			do(startNodes(t))
			return nil
		},
	}
	r, err := s.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	rows := r.Rows()
	if len(rows) != 9 || slices.ContainsFunc(rows, func(row bench.Row) bool { return row.Sample.N != 1 }) {
		t.Fatalf("want nine figures of one run: %+v", rows)
	}
	if ratio := rows[8]; ratio.Verdict != "" {
		t.Errorf("a job without a checkpoint has a verdict: %+v", ratio)
	}
}
