// Package timing records how long the parts of a step take, for pause.Report.
package timing

import "time"

// Parts has milliseconds by the name of a part.
type Parts map[string]float64

// MS converts d to milliseconds.
func MS(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// Merge adds the times of other; for processes handled in parallel, the longest time counts.
func (p Parts) Merge(other Parts) {
	for k, v := range other {
		p[k] = max(p[k], v)
	}
}
