package e2e

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// anywhereScript has a checkpoint at gate a, and loses its node at gate b. The names of its files begin with $1.
const anywhereScript = `set -e; gate() { echo "at $1"; until [ -e $0.$1 ]; do sleep 0.05; done; }
mkdir -p ~/.cache; rm -f ~/.cache/part; exec 3>>~/.cache/part; echo 0 >$1.count; gate a
echo cached >&3
read n <$1.count; echo $((n + 1)) >$1.count
[ -e $1.done ] || { echo once | tee -a $1.log >/dev/null; touch $1.done; }
gate b; cat $1.count $1.log $1.other ~/.cache/part`

// Wherever a job is started, a recovery gives the result of an undisturbed run, and keeps the files of others.
func TestStartedAnywhere(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.must("/bin/mkdir", "-p", "job/mount", "overlay")
		type place struct{ work, files string }
		places := []place{{c.dir, c.dir}, {"/var/tmp", "/var/tmp"}, {"/", "/var/tmp"}}
		if os.Geteuid() == 0 {
			c.mount("tmpfs", "job/mount", "mode=777")
			c.must("/bin/sh", "-c", "cd job/mount; mkdir -p lower/run upper work")
			c.mount("overlay", "overlay", strings.ReplaceAll("lowerdir=@/lower,upperdir=@/upper,workdir=@/work", "@", c.dir+"/job/mount"))
			places = append(places, place{c.dir + "/job", c.dir + "/job/mount"}, place{c.dir + "/overlay/run", c.dir + "/overlay/run"})
		}
		c.bootAgain(2, 1)
		for i, p := range places {
			id := job.ID(i + 1)
			gates, files := filepath.Join(c.dir, id.String()), filepath.Join(p.files, rand.Text())
			t.Cleanup(func() { c.must("/bin/sh", "-c", "rm -f $0.*", files) })
			r := c.start(3*time.Minute, "-n", "1", "--ckpt-interval", "1h", "-wdir", p.work, "sh", "-c", anywhereScript, gates, files)
			r.awaitText("at a")
			c.must("lam", "checkpoint", id.String())
			c.must("/bin/touch", gates+".a")
			r.awaitText("at b")
			c.must("/bin/sh", "-c", "echo other >$0.other", files)
			c.loseNode(id, 0)
			c.must("/bin/touch", gates+".b")
			if code, out := r.wait(); code != 0 || out != "at a\nat b\n1\nonce\nother\ncached\n" {
				t.Errorf("%+v: exit status %d, output %q\n%s", p, code, out, r.err.String())
			}
		}
	})
}

// mount mounts a file system below the cluster's directory until the test ends.
func (c *cluster) mount(kind, dir, options string) {
	c.t.Helper()
	dir = filepath.Join(c.dir, dir)
	if err := unix.Mount(kind, dir, kind, 0, options); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			c.t.Error(err)
		}
	})
}
