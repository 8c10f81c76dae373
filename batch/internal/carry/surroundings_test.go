package carry_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

func TestJuliaCrossesTimeLimits(t *testing.T) {
	tier.Site(t)
	julia := software.Julia(t)
	newSiteJob(t, siteTools(t), "$LAM "+julia+" --startup-file=no --threads 2 $BIN/walk.jl").threeRuns(syscall.SIGTERM)
}

// R loads a library that it has compiled in its temporary directory, as Rcpp does. The name service's connection
// is open at the first checkpoint, and closed at the second.
func TestRCrossesTimeLimits(t *testing.T) {
	tier.Site(t)
	if _, err := exec.LookPath("Rscript"); err != nil {
		t.Skip("R is not installed")
	}
	j := newSiteJob(t, siteTools(t), "$LAM Rscript $BIN/compiled.R")
	j.atGate = func(gate int) {
		if gate == 2 && j.site.CloseIdle() == 0 && os.Getuid() == 0 {
			t.Error("R has no connection to the name service")
		}
	}
	j.threeRuns(syscall.SIGTERM)
}

func TestOtherTempDirInEachRun(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	const script = `echo staged >$LOCAL/in; $LAM sh -c 'cp /usr/bin/perl $TMPDIR; exec $TMPDIR/perl $BIN/temporary.pl' && cat $LOCAL/result`
	for name, c := range map[string]struct {
		before string
		parent os.FileMode // of $TMPDIR
		second syscall.Signal
	}{
		"cannot be made":   {"", 0o755, syscall.SIGTERM},
		"cannot be listed": {"", 0o711, syscall.SIGKILL},
		"behind a link":    {"ln -s . $TMPDIR/link; TMPDIR=$TMPDIR/link; ", 0o777, syscall.SIGTERM},
	} {
		t.Run(name, func(t *testing.T) {
			j := newSiteJob(t, bin, c.before+script)
			j.prolog = func(tmp string) { formattest.Must(t, os.Chmod(filepath.Dir(tmp), c.parent)) }
			j.threeRuns(c.second)
		})
	}
}

// What the next run cannot continue is named, and never ends with 0.
func TestLostBetweenAllocations(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	const appends = `D=$TMPDIR; unset TMPDIR LOCAL; echo 1 >$D/sum; D=$D $LAM sh -c 'echo 2 >>$D/sum; gate 1'`
	const reads = `$LAM sh -c 'read x <&3; gate 1; cat <&3'`
	for name, c := range map[string]struct {
		first, second, text string
		code                int
	}{
		"file of the script": {appends, "", "/sum, which the job wrote", job.ExitInternal},
		"resumed without it": {appends, `LAM+=" --keep-changed"; ` + appends, "/sum, which the job wrote", job.ExitInternal},
		"earlier step":       {`export PBS_O_WORKDIR=$PWD; cd $TMPDIR; $LAM touch sum && $LAM gate 1`, "", "/sum is no longer", job.ExitConflict},
		"no redirection":     {reads + " 3< <(seq 3)", reads, "/dev/fd/3 is not open", job.ExitConflict},
		"other pipe":         {reads + " 3< <(seq 3)", reads + " 3< <(seq 2 4)", "does not begin with", job.ExitConflict},
		"other file":         {"seq 3 >~/in;" + reads + " 3<~/in", "seq 2 4 >~/in;" + reads + " 3<~/in", "at descriptor 3", job.ExitConflict},
		"pipe cut short":     {`$LAM sh -c 'cat <&3; gate 1' 3< <(seq 2)`, `$LAM sh -c 'cat <&3; gate 1' 3< <(seq 3)`, "its writer was killed", job.ExitConflict},
	} {
		t.Run(name, func(t *testing.T) {
			j := newSiteJob(t, bin, c.first)
			if j.run(1, syscall.SIGTERM); c.second != "" {
				j.script = c.second
			}
			j.wantEnd(c.code, c.text)
		})
	}
}

// The first run's $TMPDIR is closed to the second, which makes a directory in its own instead.
func TestRefusalLeavesNoTempDir(t *testing.T) {
	tier.Site(t)
	const call = `unset LOCAL; $LAM sh -c 'exec 3<>state; echo own >&3; gate 1'`
	j := newSiteJob(t, siteTools(t), `mkdir ~/first ~/second; export TMPDIR=~/first; `+call)
	j.run(1, syscall.SIGTERM)
	formattest.Write(t, j.top+"/work/state", "changed")
	formattest.Must(t, os.Chmod(j.top+"/first", 0o555|os.ModeSticky))
	time.Sleep(5 * shell.Tick)
	j.script = `export TMPDIR=~/second; ` + call
	j.wantEnd(job.ExitConflict, "state was replaced")
	formattest.Must(t, os.Remove(j.top+"/second")) // it is empty
}

func TestInheritedDescriptors(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	for name, script := range map[string]string{
		"pipes": `$LAM bash -c 'cat $1; exec <$2; for g in 1 2; do head -c 200001 | cksum | tee $3; gate $g; done; cksum' - <(echo $((6*7))) <(seq 200000) >(tac >reversed)`,
		"files": `[ -e in ] || seq 9 >in; exec 9>~/lock; flock 9
			$LAM sh -c 'exec 7<in; for g in 1 2 2; do read a <&3; read b <&7; read b <&7; echo $a $b >&4; echo $a >&5; echo $b; gate $g; done' 3<in 4>made 5>&1 6</dev/null`,
		"loop": `while read -u 3 g; do $LAM sh -c 'read x <&3; gate $0; echo $0 $x' $g >step.$g || exit; done 3< <(printf '%s\n' 1 a 2 b); cat step.*`,
	} {
		t.Run(name, func(t *testing.T) {
			second := syscall.SIGKILL
			if name == "loop" {
				second = syscall.SIGTERM
			}
			newSiteJob(t, bin, script).threeRuns(second)
		})
	}
	t.Run("written in place", func(t *testing.T) {
		newSiteJob(t, bin, `echo a >f; $LAM --lam-interval 50ms sh -c 'echo b >&3; until grep -q "in place" ~/said; do sleep .02; done' 3<>f 2>~/said
			cat ~/said f >&2`).wantEnd(0, "not checkpointed")
	})
	t.Run("lam proc run", func(t *testing.T) {
		newSiteJob(t, bin, `echo b >f; lam proc run sh -c 'cat $0 - <&3 >&4' <(echo a) 3<f 4>g && cat g >&2`).wantEnd(0, "a\nb\n")
	})
}

func TestAsOnLustre(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	for name, source := range map[string]string{"lustre": "testdata/lustre.c", "sparse": "testdata/sparse.c"} {
		built, err := os.ReadFile(progtest.Build(t, source))
		formattest.Must(t, err, os.WriteFile(bin+"/"+name, built, 0o755))
	}
	newSiteJob(t, bin, "lustre $LAM sparse inside ../outside").threeRuns(syscall.SIGKILL)
	newSiteJob(t, bin, "NOFLOCK=1 lustre $LAM true").wantEnd(job.ExitInternal, "--lam-dir")
}

// nscd passes a descriptor of its cache, which only root can open, and the client keeps it mapped.
func TestCacheOfNameService(t *testing.T) {
	tier.Site(t)
	if os.Getuid() != 0 {
		t.Skip("only root can become the site's user")
	}
	j := newSiteJob(t, siteTools(t), `$LAM perl -MPOSIX -e '$at = syscall 9, 0, 4096, 1, 1, 3, 0; POSIX::close 3; # mmap
		for (1, 2) { system "gate $_"; print unpack "P7", pack "Q", $at }'`)
	j.asRoot = `mount -t tmpfs cache /var/cache; mkdir /var/cache/nscd; f=/var/cache/nscd/passwd; echo tester >$f; chmod 600 $f; exec 3<$f`
	j.threeRuns(syscall.SIGTERM)
}
