package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// Later epochs do not inherit the damage of a replica, nor that of the original with it.
func TestDamagedCopiesAreHealed(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		gate := filepath.Join(c.dir, "gate")
		script := `x=$(seq 6000000); echo ready; until [ -e "$0" ]; do sleep 0.1; done; [ "$x" = "$(seq 6000000)" ]`
		r := c.start(2*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "sh", "-c", script, gate)
		c.await(time.Minute, "both ranks", func() bool { return r.out.String() == "ready\nready\n" })
		c.checkpointNow(1)
		c.checkpointNow(1)
		for _, nodes := range []string{"n[23]", "n3"} {
			epochs := c.job(1).Epochs
			rotLargest(t, fmt.Sprintf("%s/s/%s/jobs/1/%d/pod1/p*.pages", c.dir, nodes, epochs[len(epochs)-1].Epoch))
			c.checkpointNow(1)
		}
		c.loseNode(1, 1)
		formattest.Must(t, os.WriteFile(gate, nil, 0o644))
		if code, _ := r.wait(); code != 0 || len(find(c.events(1), "image.damaged")) > 0 {
			t.Errorf("exit code %d, events %v\n%s", code, find(c.events(1), "image.damaged"), r.err.String())
		}
	})
}

// rotLargest damages one block in each of the files of several megabytes that match, as a disk does: their times stay.
func rotLargest(t *testing.T, pattern string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	formattest.Must(t, err)
	damaged := 0
	for _, path := range paths {
		st, err := os.Stat(path)
		if formattest.Must(t, err); st.Size() < 4<<20 {
			continue
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		formattest.Must(t, err)
		_, err = f.WriteAt([]byte("rot!"), st.Size()/2)
		formattest.Must(t, err, f.Close(), os.Chtimes(path, st.ModTime(), st.ModTime()))
		damaged++
	}
	if damaged == 0 {
		t.Fatalf("none of %v is large", paths)
	}
}
