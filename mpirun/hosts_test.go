package mpirun

import (
	"testing"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/job"
)

func TestMaxSlots(t *testing.T) {
	hosts := []hostfile.Entry{{Host: "a"}, {Host: "s", Max: 1, Spare: true}, {Host: "b", Max: 1}}
	for _, c := range []struct {
		spec job.Spec
		fits bool
	}{
		{job.Spec{Ranks: 4, PPN: 3}, true},
		{job.Spec{Ranks: 4, PPN: 2}, false},
		{job.Spec{Ranks: 4, PPN: 3, MapBy: job.MapByNode}, false},
		{job.Spec{Ranks: 3, PPN: 3, MapBy: job.MapByNode}, true},
	} {
		if err := checkMaxSlots(hosts, &c.spec); (err == nil) != c.fits {
			t.Errorf("%d ranks, %d a node, by %q: %v", c.spec.Ranks, c.spec.PPN, c.spec.MapBy, err)
		}
	}
}
