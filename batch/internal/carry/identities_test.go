package carry_test

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// These programs remember inode numbers or ctimes. The second run has another $TMPDIR and crashes.
func TestProgramsRecogniseTheirFiles(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	formattest.Must(t, os.CopyFS(bin, os.DirFS("testdata/identities")))
	const archive = `ln -sf /usr link; seq 40000 >long; tar -cf links.tar link long`
	const unpack = `{ head -c 50K; gate 1; cat; } <$BIN/links.tar | tar -x; gate 2; readlink link`
	for name, c := range map[string]struct{ prepare, options, script string }{
		"Fortran":         {"gfortran -o units units.f90", "", "units"},
		"no journal":      {"gfortran -o units units.f90", "--files truncate", "units"},
		"static SQLite":   {"cc -o ledger ledger.c -l:libsqlite3.a -lm", "", "ledger"},
		"HDF5":            {"/usr/bin/python3 -c 'import h5py'", "", "/usr/bin/python3 $BIN/frames.py"},
		"unusual lookups": {"", "", "/usr/bin/python3 $BIN/lookups.py"},
		"container": {"bwrap --version", "", `mkdir $TMPDIR/in; bwrap --unshare-user --uid 7 --dev-bind / / --bind $TMPDIR/in /mnt \
			sh -ec ": >/mnt/f; stat -c %d:%i:%u:%z /mnt/f >/mnt/was; gate 1; gate 2; stat -c %d:%i:%u:%z /mnt/f | cmp /mnt/was; stat -c %u /mnt/f"`},
		"untar into scratch": {archive, "", "cd $TMPDIR; " + unpack},
		"untar rolled back":  {archive, "", unpack},
		"renamed tar": {"cp $(command -v tar) packer", "", `cd $TMPDIR; mkdir in; seq 200000 >in/f; touch -d 1999-01-01 in/f in
			packer -c in | { head -c 100K; gate 1; head -c 100K; gate 2; cat; } | tar -tv`},
		"linked links": {"", "", `cd $TMPDIR; mkdir a; ln -s x a/l; mkfifo a/p; cp -al a b; stat -c %i ?/? >was; gate 1; gate 2; stat -c %i ?/? | cmp was; stat -c %h ?/?`},
		"deep find":    {"", "", `cd $TMPDIR; mkdir -p 1/2/3/4/5/6/7/8/9; find 1 -xdev -depth \( -name 9 -exec gate 1 \; -exec gate 2 \; -o -print \)`},
		"git": {"git version", "", `git init -q repo; cd repo; echo 1 >f; : >e; touch -d 1999-01-01 e f; git add .; gate 1
			git diff-files --exit-code; echo 2 >>f; rm e; gate 2; git diff-files --name-status; cd ..; rm -rf repo`},
	} {
		t.Run(name, func(t *testing.T) {
			prepare := exec.CommandContext(t.Context(), "sh", "-ec", c.prepare)
			prepare.Dir = bin
			if out, err := prepare.CombinedOutput(); err != nil {
				t.Skipf("needs %s: %s", c.prepare, out)
			}
			second := syscall.SIGKILL
			if c.options != "" { // without a journal, a crash ends the job with 70
				second = syscall.SIGTERM
			}
			newSiteJob(t, bin, "unset LOCAL; $LAM ${LAM:+"+c.options+"} bash -eo pipefail -c '"+c.script+"'").threeRuns(second)
		})
	}
}

// In some runs $TMPDIR is on the file system of the working directory. New files have the device of the old ones.
func TestScratchChangesItsFileSystem(t *testing.T) {
	tier.Site(t)
	bin := siteTools(t)
	for _, inMemory := range []string{"! -e $GATES/open.1", "-e $GATES/open.1", "! -e $GATES/open.1 -o -e $GATES/open.2"} {
		newSiteJob(t, bin, "unset LOCAL; if [ "+inMemory+" ]; then TMPDIR=$(mktemp -d -p "+nodeDir(t, "/dev/shm")+`); fi
			$LAM bash -ec 'look() { find $TMPDIR/o -xdev -type f -exec stat -c %d:%i:%z {} + | sort; }
			for n in 1 2; do mkdir -p $TMPDIR/o/$n; : >$TMPDIR/o/$n/f; was=$(look); gate $n; [ "$(look)" = "$was" ]; done
			mkdir $TMPDIR/o/3; : >$TMPDIR/o/3/f; look | wc -l'`).threeRuns(syscall.SIGTERM)
	}
}
