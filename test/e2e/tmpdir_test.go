package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// The job finds its input in $TMPDIR and leaves its results there. It consumes the input twice, as it is killed.
func TestLastingTempDir(t *testing.T) {
	tier.Cluster(t)
	const script = `echo "in $TMPDIR"; echo 1 >$TMPDIR/new; gate a
cat $TMPDIR/input >>$TMPDIR/new; rm $TMPDIR/input; echo 3 >>$TMPDIR/log; gate b
perl -e 'link "$ENV{TMPDIR}/new", "$ENV{TMPDIR}/t" and rename "$ENV{TMPDIR}/t", "result" or die $!'`
	for _, name := range []string{"batch/home", "batch/disk", "mpirun/home", "mpirun/disk"} {
		t.Run(name, func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: strings.HasPrefix(name, "batch")}
				dir := f.dir + "/lasting"
				if strings.HasSuffix(name, "disk") {
					dir = f.sessions.login.TmpDir + "/lasting"
				}
				f.must("/bin/sh", "-ec", `mkdir $0; echo 2 >$0/input; echo 0 >$0/log`, dir)
				f.env = append(f.env, "TMPDIR="+dir)
				f.launch("sh", "-ec", gates+script)
				f.checkpoint()
				f.pass("a")
				f.submit()
				f.run.awaitText("at b")
				if out := f.finish("b", 0); !strings.Contains(out, "in "+dir+"\n") {
					t.Errorf("the program printed:\n%s", out)
				}
				for path, want := range map[string]string{dir + "/new": "1\n2\n", dir + "/log": "0\n3\n", f.work + "/result": "1\n2\n"} {
					if got, err := os.ReadFile(path); string(got) != want {
						t.Errorf("%s has %q, want %q: %v", path, got, want, err)
					}
				}
			})
		})
	}
}

// The rank loses its node, and the next one lacks its $TMPDIR, which the site's user cannot create.
func TestMissingTempDir(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u))}
		session := site.NewSession(t, u.uid, 1)
		f.env = append(f.env, "TMPDIR="+session.TmpDir)
		f.launch("sh", "-ec", gates+`cp /bin/sh $TMPDIR; echo 1 >$TMPDIR/f; exec $TMPDIR/sh -ec '`+gates+`
gate a; echo 2 >>$TMPDIR/f; gate b; echo 3 >>$TMPDIR/f; gate c; cat $TMPDIR/f'`)
		f.checkpoint()
		formattest.Must(t, os.RemoveAll(session.TmpDir))
		f.loseNode(1, 0)
		f.pass("a")
		f.run.awaitText("at b")
		f.checkpoint()
		f.pass("b")
		f.run.awaitText("at c")
		if out := f.finish("c", 0); !strings.HasSuffix(out, "1\n2\n3\n") {
			t.Errorf("the program printed:\n%s", out)
		}
	})
}
