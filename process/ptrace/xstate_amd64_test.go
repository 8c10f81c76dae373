package ptrace

import (
	"bytes"
	"testing"
)

// TestLoadXState uses the SSE registers, which every machine has.
func TestLoadXState(t *testing.T) {
	const sse, xmm0, inUse = 1, 160, 512
	p := start(t, build(t, "count"))
	f, err := newTracer(t, nil).Freeze(testCtx(t), p.pid())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Kill() }()
	area, err := f.XState(f.Leader())
	if err != nil {
		t.Fatal(err)
	}
	value := []byte("sixteen bytes ..")
	copy(area[xmm0:], value)
	area[inUse] |= 1 << sse
	if err := f.LoadXState(testCtx(t), f.Leader(), area, sse); err != nil {
		t.Fatal(err)
	}
	if got, err := f.XState(f.Leader()); err != nil || !bytes.HasPrefix(got[xmm0:], value) {
		t.Errorf("xmm0 was not loaded: %v", err)
	}
}
