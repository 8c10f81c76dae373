package solo

import (
	"testing"

	"github.com/lampause/lampause/image"
)

func TestMoveThreads(t *testing.T) {
	for _, c := range []struct {
		name       string
		from, to   []int
		mask, want uint64
	}{
		{"unbound", []int{0, 1, 2}, []int{2, 3, 4}, 0b111, 0b11100},
		{"unbound, more processors", []int{0}, []int{0, 1}, 0b1, 0b11},
		{"bound", []int{0, 1, 2}, []int{2, 3, 4}, 0b010, 0b01000},
		{"beyond what it was given", []int{0}, []int{0}, 0b11, 0b11},
		{"older image", nil, []int{2, 3, 4}, 0b111, 0b11100},
		{"older image, same node", nil, []int{0, 1}, 0b10, 0b10},
	} {
		m := &image.Manifest{CPUs: c.from, Processes: []image.Process{{Threads: []image.Thread{{Affinity: []uint64{c.mask}}}}}}
		moveThreads(m, c.to)
		if got := m.Processes[0].Threads[0].Affinity[0]; got != c.want {
			t.Errorf("%s: got %b, want %b", c.name, got, c.want)
		}
	}
}
