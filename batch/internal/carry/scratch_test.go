package carry_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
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
		"not in every run": {"/tmp", `[ -e $GATES/open.1 ] || export SLURM_TMPDIR=$TMPDIR; unset TMPDIR LOCAL
			$LAM sh -c 'cd ${SLURM_TMPDIR:-$(mktemp -d -p $NODE)} && exec bash $BIN/scratch.sh'`},
		"database": {"/dev/shm", `$LAM sh -c 'mkdir $NODE/w && cd $NODE/w && sqlite3 db "create table t(a)" ".shell gate 1" "insert into t values(1)" \
			".shell gate 2" "insert into t values(2)" "select sum(a) from t" && rm -r $NODE/w'`},
		"archive": {"/dev/shm", `$LAM bash -c 'set -eo pipefail; mkdir -p $NODE/w/a/b; seq 300000 | tee $NODE/w/a/b/f >$NODE/w/a/b/g
			tar -C $NODE/w -c a | { head -c 100K; gate 1; head -c 100K; gate 2; cat; } | tar -xO | md5sum; rm -r $NODE/w'`},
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

// The third run is on the node of the first, which still has the files of that time.
func TestScratchOnAnEarlierNode(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	const script = `$LAM sh -c 'mkdir $N/w $N/w/d; cd $N/w; echo 1 | tee state old d/f >../top; ln -s old link; cd /; gate 1
		cd $N/w; echo 2 | tee -a state ../top >new; rm -r old d; ln -sf new link; cd /; gate 2
		cd $N; ls . w; cat top w/*; rm -r top w'`
	start := func(t *testing.T) (j *siteJob, node string) {
		// The user's jobs in other tests remove a record whose files they do not see, and many of those jobs have
		// their own /tmp. So the files lie beside the record, and the record leaves first and returns last.
		node, aside, runs := nodeDir(t, "/var/tmp"), nodeDir(t, "/var/tmp"), 0
		j = newSiteJob(t, bin, "N="+node+" "+script)
		j.prolog = func(string) {
			if runs++; runs == 2 {
				if !moveRecord(t, "/var/tmp", aside, node) {
					t.Fatalf("the first run has left no record of its files:\n%s", &j.said)
				}
				formattest.Must(t, os.Rename(node, aside+"/first"), os.Mkdir(node, 0o777), os.Chmod(node, 0o777|os.ModeSticky))
			} else if runs == 3 {
				moveRecord(t, "/var/tmp", t.TempDir(), node)
				formattest.Must(t, os.RemoveAll(node), os.Rename(aside+"/first", node))
				moveRecord(t, aside, "/var/tmp", node)
			}
		}
		t.Cleanup(func() { moveRecord(t, "/var/tmp", aside, node) })
		return j, node
	}
	t.Run("stopped", func(t *testing.T) {
		j, node := start(t)
		j.threeRuns(syscall.SIGTERM)
		if moveRecord(t, "/var/tmp", t.TempDir(), node) {
			t.Error("the record of the node's files is left")
		}
	})
	t.Run("changed meanwhile", func(t *testing.T) {
		j, node := start(t)
		j.run(1, syscall.SIGTERM)
		formattest.Write(t, node+"/w/old", "theirs")
		j.run(2, syscall.SIGTERM)
		j.prolog("")
		j.prolog = nil
		formattest.Write(t, node+"/top", "theirs")
		j.lam += " --requeue false" // it would try another node
		j.wantEnd(1, "another file in the place of the job's scratch file "+node+"/top")
		wantOutput(t, node+"/w/old", "theirs")
		wantOutput(t, node+"/top", "theirs")
	})
}

// moveRecord moves the record that a job keeps of its files in dir, and reports whether there was one.
func moveRecord(t *testing.T, from, to, dir string) (found bool) {
	t.Helper()
	names, _ := filepath.Glob(from + "/.lampause.scratch-*") // the pattern is good
	for _, name := range names {
		var r struct{ Names []struct{ Path []byte } }
		if text, _ := os.ReadFile(name); json.Unmarshal(text, &r) == nil && len(r.Names) > 0 && job.Within(string(r.Names[0].Path), []string{dir}) {
			found = true
			formattest.Must(t, exec.CommandContext(context.Background(), "mv", name, to).Run())
		}
	}
	return found
}

func TestScratchIsStoredOnceForAllRuns(t *testing.T) {
	tier.Site(t)
	j := newSiteJob(t, siteTools(t), `$LAM sh -c 'yes | head -c 68000000 >$TMPDIR/a; gate 1; echo >>$TMPDIR/a; gate 2; cksum <$TMPDIR/a'`)
	j.threeRuns(syscall.SIGTERM)
	if large := regexp.MustCompile(`, [0-9]{2,}[.0-9]*MB of it new`).FindAllString(j.said.String(), -1); len(large) != 1 {
		t.Errorf("want one large checkpoint:\n%s", &j.said)
	}
}

func TestRemovedScratchFilesNeedNoWarning(t *testing.T) {
	tier.Site(t)
	j := newSiteJob(t, siteTools(t), "N="+nodeDir(t, "/tmp")+` $LAM sh -c 'mkdir $N/w; echo 1 | tee $N/w/a >$N/w/b; rm $N/w/a; gate 1; rm $N/w/b; gate 2; rmdir $N/w; echo done'`)
	j.threeRuns(syscall.SIGTERM)
	if strings.Contains(j.said.String(), "may not be rolled back") {
		t.Error(&j.said)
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
