package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

const grownSteps = "300"

// buildGrown builds testdata/grown.c, and makes the directories calm and loss.
func buildGrown(c *cluster) string {
	program := filepath.Join(c.dir, "grown")
	if err := progtest.BuildMPI(c.t.Context(), ".", program, "-O1", "-pthread", "-I../../include", "testdata/grown.c"); err != nil {
		c.t.Fatal(err)
	}
	c.must("/bin/mkdir", c.dir+"/calm", c.dir+"/loss", c.dir+"/calm.hurry")
	return program
}

// newestRoom returns the newest epoch of the journal, and the bytes that it takes.
func newestRoom(c *cluster) (string, int64) {
	all, _ := filepath.Glob(c.dir + "/.lampause-*/epoch-*")
	if len(all) == 0 {
		return "", 0
	}
	newest := slices.MaxFunc(all, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	return newest, progtest.Room(newest)
}

// awaitBlocks waits until the files of all ranks are large, and several epochs in a row have only blocks of them.
func awaitBlocks(c *cluster, ranks int64) {
	c.t.Helper()
	c.await(time.Minute, "the files are large", func() bool { return progtest.Room(c.dir+"/loss") >= ranks*160<<20 })
	small := map[string]bool{}
	c.await(time.Minute, "epochs that keep only blocks", func() bool {
		if epoch, room := newestRoom(c); room > 4<<20 {
			clear(small)
		} else if room >= 3*64<<10 {
			small[epoch] = true
		}
		return len(small) >= 3
	})
}

// TestGrownFilesOfRanks: files become large under ordinary descriptors. Only what changes is kept, also after a
// rollback, a restart on a spare and a move.
func TestGrownFilesOfRanks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	progtest.SkipIfBlocksAreShared(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		program := buildGrown(c)
		args := func(dir, interval string) []string {
			return []string{"-n", "3", "-ppn", "2", "--ckpt-interval", interval, "-wdir", c.dir + "/" + dir, program, grownSteps, c.dir + "/" + dir}
		}
		want := c.mpirun(2*time.Minute, args("calm", "1h")...)

		r := c.start(5*time.Minute, args("loss", "700ms")...)
		awaitBlocks(c, 3)
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		c.await(time.Minute, "the recovery", func() bool { return c.job(2).Recoveries > 0 })
		awaitBlocks(c, 3)
		c.must("lam", "drain", string(c.nodeOf(2, 0)))
		awaitBlocks(c, 3)
		c.must("/bin/mkdir", c.dir+"/loss.hurry")
		c.sameFiles(r, "loss", want)
		if said := r.err.String(); strings.Contains(said, "loss/") {
			t.Errorf("a file is named: %s", said)
		}
	})
}

// TestGrownFilesOfProgram kills such a program under lam batch twice, the second time before the resumed run has
// taken a checkpoint. If the rebuilt process cannot get a filter, its files are copied.
func TestGrownFilesOfProgram(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	progtest.SkipIfBlocksAreShared(t)
	for _, way := range []string{"roomy", "tight"} {
		t.Run(way, func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				c := prepare(t, u)
				program := buildGrown(c)
				begin := func(dir string) *run {
					cmd := c.command(3*time.Minute, "lam", "batch", "--lam-quiet", "--lam-dir", c.dir+"/ck-"+dir, program, grownSteps, c.dir+"/"+dir)
					cmd.Dir = c.dir + "/" + dir
					return c.follow(cmd)
				}
				kill := func(r *run) {
					_ = r.cmd.Process.Kill()
					_, _ = r.wait()
				}
				_, want := begin("calm").wait()

				c.must("/bin/mkdir", c.dir+"/loss.ask")
				r := begin("loss")
				awaitBlocks(c, 1)
				c.must("/bin/mkdir", c.dir+"/loss."+way)
				awaitBlocks(c, 1)
				kill(r)

				c.must("/bin/rmdir", c.dir+"/loss.ask")
				r = begin("loss")
				changes, last := 0, time.Time{}
				c.await(time.Minute, "the resumed program writes", func() bool {
					if st, err := os.Stat(c.dir + "/loss/second.0"); err == nil && !st.ModTime().Equal(last) {
						changes, last = changes+1, st.ModTime()
					}
					return changes > 10
				})
				if _, room := newestRoom(c); room > 160<<20 != (way == "tight") {
					t.Errorf("the journal takes %d bytes", room)
				}
				kill(r)

				c.must("/bin/mkdir", c.dir+"/loss.hurry")
				c.sameFiles(begin("loss"), "loss", want)
			})
		})
	}
}
