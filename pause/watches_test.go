package pause

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
)

// TestWatchedDirectoryMoves: the path of a watch is where its directory is at the
// checkpoint, and a rollback that does not find it there touches nothing.
func TestWatchedDirectoryMoves(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := os.Mkdir(at("a"), 0o700); err != nil {
		t.Fatal(err)
	}
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(at(from), at(to)); err != nil {
			t.Fatal(err)
		}
	}
	p := start(t, build(t, "watch"), at("a"))
	pod, images := newPod(t, nil, p)
	where := func() string {
		i := slices.IndexFunc(pod.committed.Shared.Descriptions, func(d image.Description) bool { return d.Kind == image.FDInotify })
		return pod.committed.Shared.Descriptions[i].Watches[0].Path
	}
	checkpoint(t, pod, images, 1)
	checkpoint(t, pod, images, 2)
	if where() != at("a") {
		t.Errorf("it is said to watch %s", where())
	}
	move("a", "b")
	checkpoint(t, pod, images, 3)
	if where() != at("b") {
		t.Errorf("after a move it is said to watch %s", where())
	}
	move("b", "c")
	ctx := testCtx(t)
	if _, err := pod.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	var no *Refusal
	if _, err := pod.Rollback(ctx, 3, 1); !errors.As(err, &no) || !strings.Contains(err.Error(), at("b")) {
		t.Errorf("without its directory: %v", err)
	}
	move("c", "b")
	rollBack(t, pod, 3, 2)
	if err := os.WriteFile(at("b/new"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.wait()
}
