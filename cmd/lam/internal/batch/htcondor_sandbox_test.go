package batch

import (
	"os"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
)

func TestArchiveOfAnotherJobIsRefused(t *testing.T) {
	first := &condorSandbox{dir: t.TempDir(), ad: classAd{"ClusterId": "1"}, run: "a"}
	formattest.Write(t, first.path("input"), "old")
	_, err := first.open()
	formattest.Must(t, err)
	for cluster, want := range map[string]string{"1": "old", "2": "new"} {
		next := &condorSandbox{dir: t.TempDir(), ad: classAd{"ClusterId": cluster}, run: "b"}
		formattest.Write(t, next.path("input"), "new")
		formattest.Must(t, first.tree().Write(next.path(archiveName)))
		_, refused := next.open()
		if got, err := os.ReadFile(next.path("input")); string(got) != want || (refused == nil) != (cluster == "1") {
			t.Errorf("job %s has the input %q, want %q: %v, %v", cluster, got, want, refused, err)
		}
	}
}
