package memory

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
)

func page(n uint64) kernel.Range { return kernel.Range{Start: n * pageSize, End: (n + 1) * pageSize} }

// TestChangeThatIsUndone: a page that was read while it had other contents counts as changed, although two scans agree.
func TestChangeThatIsUndone(t *testing.T) {
	mem, free := make([]byte, 200*pageSize), newSumBuffers()
	read := readEach(func(r kernel.Range, dst []byte) error {
		copy(dst, mem[r.Start:r.End])
		return nil
	})
	scan := func(runs ...kernel.Range) *pageSums {
		s, err := sumPages(t.Context(), free, read, runs)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	most := kernel.Range{Start: 10 * pageSize, End: 190 * pageSize}
	first := scan(page(2), most)
	mem[70*pageSize+5] = 1
	if err := first.checkReads(read)([][]byte{make([]byte, most.Len())}, []kernel.Range{most}); err != nil {
		t.Fatal(err)
	}
	mem[70*pageSize+5], mem[189*pageSize] = 0, 1
	if got, want := scan(page(1), page(2), most).listChanges(first), []kernel.Range{page(1), page(189)}; !slices.Equal(got, want) {
		t.Errorf("changed: %x, want %x", got, want)
	}
	if got, want := first.listMisread(), []kernel.Range{page(70)}; !slices.Equal(got, want) {
		t.Errorf("misread: %x, want %x", got, want)
	}
}
