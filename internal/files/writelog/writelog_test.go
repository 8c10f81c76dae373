package writelog

import (
	"maps"
	"testing"
)

func TestLateWriteAfterRename(t *testing.T) {
	dir := t.TempDir()
	w := Create(dir)
	defer w.Close()
	w.Removed("/draft")
	w.Changed("/draft")
	w.Changed("/open")
	w.Removed("/again")
	w.Wrote("/again")
	got, err := Read(dir)
	if want := (Log{"/draft": false, "/open": true, "/again": true}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
