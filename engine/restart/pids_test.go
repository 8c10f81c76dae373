package restart

import (
	"errors"
	"testing"

	"github.com/lampause/lampause/image"
)

func TestChooseSeedPID(t *testing.T) {
	for name, c := range map[string]struct {
		pids               []int
		next, pidMax, want int
	}{
		"where the job had got to":  {[]int{5000}, 7000, 32768, 7000},
		"an older image":            {[]int{5000, 5003}, 0, 32768, 5004},
		"not started by lam":        {[]int{7}, 0, 32768, 1024},
		"after the ids wrapped":     {[]int{2000, 30000}, 2100, 32768, 2100},
		"just below a living one":   {[]int{5000, 5100}, 4990, 32768, 5101},
		"at the top":                {[]int{1100, 32767}, 32768, 32768, 1101},
		"from a node that had more": {[]int{5000}, 90000, 32768, 1024},
		"little room":               {[]int{1100, 1300, 1400}, 1401, 1500, 1101},
		"a living one beyond":       {[]int{5000, 32768}, 0, 32768, 0},
	} {
		m := &image.Manifest{NextPID: c.next}
		for _, pid := range c.pids {
			m.Processes = append(m.Processes, image.Process{PID: pid})
		}
		if got, err := chooseSeedPID(m, c.pidMax); got != c.want || errors.Is(err, image.ErrMismatch) != (c.want == 0) {
			t.Errorf("%s: %d (%v), want %d", name, got, err, c.want)
		}
	}
}
