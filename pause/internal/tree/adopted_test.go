package tree

import (
	"slices"
	"testing"
)

// Process 2 exits while it is being frozen, and its child 3 is adopted after the children were listed.
func TestChildAdoptedDuringTheFreeze(t *testing.T) {
	children, frozen := []int{2}, []int{}
	err := eachChild(func() ([]int, error) { return slices.Clone(children), nil }, func(pid int) error {
		children, frozen = []int{2, 3}, append(frozen, pid)
		return nil
	})
	if err != nil || !slices.Equal(frozen, []int{2, 3}) {
		t.Errorf("frozen: %v, %v; want 2 and 3", frozen, err)
	}
}
