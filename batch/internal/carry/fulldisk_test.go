package carry_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// fullDiskPrelude runs $work between two gates, in a directory on a small disk. The gates and lam's messages are elsewhere.
const fullDiskPrelude = `export TOP=$PWD HOME=$PWD; mkdir disk/job; cd disk/job; echo first >results
await() { until eval "$1"; do sleep 0.05; done; }
gate() { : >$TOP/gate$1.reached; await "[ -e $TOP/gate$1 ]"; }; export -f await gate
start() { rm -f $TOP/*.reached; lam batch --files-exempt 'gate*' $flags bash -c "${program:-gate 1; $work; gate 2}" >>${log:-/dev/null} 2>$TOP/err & }
store() { start; await '[ -e $TOP/gate1.reached ]'; kill $!; wait; }
work() { : >$TOP/gate1; start; await '[ -e $TOP/gate2.reached ]'; }
crash() { sleep 0.3; kill -9 $!; wait; sleep 0.5; : >$TOP/gate2; }
run() { start; wait $!; echo $?; }
leave() { rm -f $TOP/disk/filler; fallocate -l $(($(df -B1 --output=avail $TOP/disk | tail -1) - $1)) $TOP/disk/filler; }
needed() { sed -n 's/.* need \([0-9.]*M\)B .*/\1/p' $TOP/err | tail -1 | numfmt --from=si; }
retry() { crash; leave $1; run; ls $TOP | grep reached; leave $(needed); run; }
work='exec 3>>results; seq 500000 >&3'
`

// A restart without room ends with 65 before the program runs. With the room that it has named, the result is right.
func TestRestartOnAFullDisk(t *testing.T) {
	tier.Engine(t)
	const count, once = "; wc -l <results", "65\n0\n500001\n"
	runOnSmallDisk(t, map[string][2]string{
		"appended":           {`store; work; retry 500000` + count, once},
		"no byte free":       {`store; work; crash; leave 0; run; grep 'script is ended' $TOP/err; leave $(needed); run` + count, once},
		"within the reserve": {`store; work; crash; leave 4000000; run` + count, "0\n500001\n"},
		"no inode free":      {`store; work; crash; mkdir ../many; seq -f ../many/%g 2000 | xargs touch 2>&-; run; rm -r ../many; run` + count, once},
		"no checkpoint":      {`work; retry 500000` + count, once},
		"not afresh":         {`store; work; flags=--start-afresh; retry 500000` + count, once},
		"another disk":       {`mkdir $TOP/job; ln -s $PWD/results $TOP/job; cd $TOP/job; store; work; retry 0; wc -l <results`, once},
		"standard output":    {`log=results work='seq 500000'; store; work; retry 500000` + count, once},
		"overwritten": {
			`seq 500000 >>results; work='exec 3<>results; head -1 results >seen; echo later >&3'; store; work; retry 500000; cat seen`,
			"65\n0\nfirst\n",
		},
		"mapped": {`yes | head -c 10M >array; export SOURCE='import mmap, subprocess
f = open("array", "r+b"); m = mmap.mmap(f.fileno(), 0); gate = lambda n: subprocess.run(["bash", "-c", "gate " + n])
gate("1"); m[0] += 1; gate("2")'; program='python3 -c "$SOURCE"'; store; work; retry 0; head -1 array`, "65\n0\nz\n"},
		"after a failed checkpoint": {`flags="--lam-dir=$TOP/images"; store; cat /dev/zero >$TOP/images/filler
flags+=" --lam-interval=1s"; truncate -s -64K $TOP/images/filler; start; await 'grep -q "not checkpointed" $TOP/err'
: >$TOP/gate1; await '[ -e $TOP/gate2.reached ]'; rm $TOP/images/filler; retry 0` + count, once},
	})
}

// A loss in the journal is followed by a checkpoint, which would otherwise come after a minute.
func TestCheckpointAfterLoss(t *testing.T) {
	tier.Engine(t)
	const rest = `await '[ -e .lam/*/*/2/COMMITTED ]'; crash; run; cat results`
	const reduce = `fallocate -l 60M raw; work='wc -c <raw >>results; rm raw'; store; `
	runOnSmallDisk(t, map[string][2]string{
		"no room": {reduce + `work; ` + rest, "0\nfirst\n62914560\n"},
		"listed": {`list() { lam jobs --batch --lam-dir .lam | grep -ow 'YES\|AT_RISK'; }; store; work; crash
list; rm ../.lampause-*/epoch-1/whole; list; rm -r ../.lampause-*; list`, "YES\nAT_RISK\nAT_RISK\n"},
		"journal removed": {`work='echo second >>results'; store; work; rm -r ../.lampause-*; ` + rest, "0\nfirst\nsecond\n"},
	})
}

// runOnSmallDisk runs scripts after fullDiskPrelude, and compares their output.
func runOnSmallDisk(t *testing.T, cases map[string][2]string) {
	t.Helper()
	progtest.InNamespace(t, func(t *testing.T) {
		bin := t.TempDir()
		install(t, bin)
		for name, c := range cases {
			t.Run(name, func(t *testing.T) {
				top := t.TempDir()
				mountSmallDisk(t, top+"/disk")
				mountSmallDisk(t, top+"/images")
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second)
				defer cancel()
				cmd := exec.CommandContext(ctx, "bash", "-c", "PATH=$0:$PATH; "+fullDiskPrelude+c[0], bin)
				cmd.Dir, cmd.WaitDelay = top, time.Second
				if out, err := cmd.Output(); err != nil || string(out) != c[1] {
					said, _ := os.ReadFile(top + "/err")
					t.Errorf("%q, want %q: %v\n%s", out, c[1], err, said)
				}
			})
		}
	})
}

func mountSmallDisk(t *testing.T, dir string) {
	t.Helper()
	formattest.Must(t, os.Mkdir(dir, 0o700), unix.Mount("tmpfs", dir, "tmpfs", 0, "size=100m,nr_inodes=2000"))
	t.Cleanup(func() { formattest.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
}

// On several nodes, too, a loss in the journal is followed by a checkpoint in .lam.
func TestCheckpointAfterLossOnNodes(t *testing.T) {
	tier.Site(t)
	c := slurmtest.StartSite(t, 2)
	install(t, c.Dir)
	formattest.Must(t, c.Command("mkdir", "job").Run())
	id := c.SubmitBy([]string{"lam", "sbatch", "--lam-interval=1h"}, "#!/bin/sh\nuntil [ -e gate ]; do sleep 0.1; done\n", "--nodes=2", "--time=2", "--chdir=job")
	listing := func() string {
		out, err := c.Command("lam", "jobs").Output()
		formattest.Must(t, err)
		return string(out)
	}
	awaitProtection := func() {
		c.Until(id, limit, "protected", func(map[string]string) bool { return strings.Contains(listing(), " YES ") })
	}
	awaitProtection()
	marks, err := filepath.Glob(c.Dir + "/.lampause-*/epoch-*/whole")
	formattest.Must(t, err)
	for _, mark := range marks {
		formattest.Must(t, os.Remove(mark))
	}
	awaitProtection()
	formattest.Must(t, os.WriteFile(c.Dir+"/job/gate", nil, 0o600))
	is := c.Await(id, limit, "COMPLETED")
	if said, err := os.ReadFile(is["StdErr"]); is["Restarts"] != "0" || !strings.Contains(string(said), "brought forward") {
		t.Errorf("%s restarts: %v\n%s", is["Restarts"], err, said)
	}
}
