package batch_test

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
	"github.com/lampause/lampause/internal/check/tier"
)

// nodeDir returns a directory like /tmp below parent.
func nodeDir(t *testing.T, parent string) string {
	t.Helper()
	dir, err := os.MkdirTemp(parent, "node")
	formattest.Must(t, err, os.Chmod(dir, 0o777|os.ModeSticky))
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func wipe(t *testing.T, dir string) {
	t.Helper()
	names, err := filepath.Glob(dir + "/*")
	for _, name := range names {
		formattest.Must(t, err, os.RemoveAll(name))
	}
}

// The second run is on another node and crashes. The third is on that node again, and repeats its work.
func TestScratchMovesWithTheJob(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	for name, c := range map[string]struct{ parent, script string }{
		"mktemp":        {"/tmp", `$LAM sh -c 'cd $(mktemp -d -p $NODE) && exec bash $BIN/scratch.sh'`},
		"fixed name":    {"/var/tmp", `$LAM sh -c 'mkdir $NODE/w && cd $NODE/w && bash $BIN/scratch.sh && rm -r $NODE/w'`},
		"shared memory": {"/dev/shm", `$LAM sh -c 'mkdir $NODE/w && cd $NODE/w && bash $BIN/scratch.sh && rm -r $NODE/w'`},
		"private":       {"/tmp", `unset LOCAL; $LAM sh -c 'cd $TMPDIR && exec bash $BIN/scratch.sh'`},
		"other variable": {"/tmp", `export SLURM_TMPDIR=$TMPDIR; unset TMPDIR LOCAL
			$LAM sh -c 'cd $SLURM_TMPDIR && exec bash $BIN/scratch.sh'`},
		"staged": {"/tmp", `export PBS_O_WORKDIR=$PWD; echo 1 >$TMPDIR/in; cd $TMPDIR
			$LAM sh -c 'echo 2 >>$TMPDIR/in; mkdir w; cd w; bash $BIN/scratch.sh; cat $0' $TMPDIR/in && cp in w/log $PBS_O_WORKDIR`},
		"staged with output": {"/tmp", `export PBS_O_WORKDIR=$PWD; cd $TMPDIR
			$LAM sh -c 'echo a; gate 1; echo b; gate 2; echo c' >log && cat log`},
	} {
		t.Run(name, func(t *testing.T) {
			node, runs := nodeDir(t, c.parent), 0
			j := newSiteJob(t, bin, "export NODE="+node+"; "+c.script)
			j.prolog = func(string) {
				if runs++; runs != 2 {
					return
				}
				if left, _ := filepath.Glob(node + "/tmp.*"); len(left) > 0 {
					t.Errorf("left on the first node: %q", left)
				}
				wipe(t, node)
			}
			j.threeRuns(syscall.SIGKILL)
		})
	}
}

func TestScratchIsStoredOnceForAllRuns(t *testing.T) {
	tier.Site(t)
	j := newSiteJob(t, siteTools(t), `$LAM sh -c 'yes | head -c 68000000 >$TMPDIR/a; gate 1; echo >>$TMPDIR/a; gate 2; cksum <$TMPDIR/a'`)
	j.threeRuns(syscall.SIGTERM)
	if large := regexp.MustCompile(`, [0-9]{2,}[.0-9]*MB of it new`).FindAllString(j.said.String(), -1); len(large) != 1 {
		t.Errorf("want one large checkpoint:\n%s", &j.said)
	}
}

func TestScratchOfOthersStays(t *testing.T) {
	tier.Site(t)
	node := nodeDir(t, "/tmp")
	j := newSiteJob(t, siteTools(t), "N="+node+` $LAM sh -c 'mkdir $N/7; echo mine | tee $N/7/a >$N/sum; gate 1; cd $N; grep -r mine 7 sum >&2'`)
	j.atGate = func(int) { formattest.Write(t, node+"/7/theirs", "not mine") }
	j.run(1, syscall.SIGTERM)
	wantOutput(t, node+"/7/theirs", "not mine")

	// Another node, where another job uses the name.
	formattest.Must(t, os.RemoveAll(node), os.Mkdir(node, 0o777), os.Chmod(node, 0o777))
	formattest.Write(t, node+"/sum", "theirs")
	j.lam += " --requeue false" // it would try another node
	j.wantEnd(1, "another file in the place of the job's scratch file "+node+"/sum")
	wantOutput(t, node+"/sum", "theirs")

	wipe(t, node)
	j.wantEnd(0, "7/a:mine\nsum:mine\n")
	if _, err := os.Lstat(node + "/7/theirs"); err == nil {
		t.Error("the file of another writer has moved with the job")
	}
}
