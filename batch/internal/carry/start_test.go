package carry_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// A run is killed before its first checkpoint, twice. Its script prepares some of the files in every run.
func TestKilledBeforeFirstCheckpoint(t *testing.T) {
	tier.Engine(t)
	dir := publicDir(t)
	install(t, dir)
	formattest.Must(t, os.WriteFile(dir+"/once", []byte(`#!/bin/sh -e
mkdir made; mv input made; echo more >>made/input; echo line >>log; echo $(($(cat state) + 1)) 1<>state
echo begun; echo >$1/reached; until [ -e $1/open ]; do sleep 0.02; done; cat made/input log state
`), 0o755))
	j := newGatedJob(t, dir+"/once", nil, os.O_TRUNC)
	formattest.Write(t, j.top+"/work/input", "input\n")
	run := func() <-chan error {
		formattest.Must(t, os.WriteFile(j.top+"/work/log", []byte("head\n"), 0o644), os.WriteFile(j.top+"/work/state", []byte("1\n"), 0o644))
		return j.start(dir+"/lam", "batch")
	}
	for range 2 {
		done := run()
		for os.Remove(j.top+"/reached") != nil {
			select {
			case err := <-done:
				t.Fatalf("ended before its gate: %v", err)
			case <-time.After(10 * time.Millisecond):
			}
		}
		formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGKILL))
		if <-done == nil {
			t.Fatal("not killed")
		}
	}
	formattest.Write(t, j.top+"/open", "")
	formattest.Must(t, <-run())
	wantOutput(t, j.top+"/out", "begun\ninput\nmore\nhead\nline\n2\n")
	if said := j.stderr.String(); !strings.Contains(said, "no checkpoint yet, starting again") {
		t.Errorf("stderr %q", said)
	}
	if left := j.glob(".lampause-*/epoch-*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// losesEarly: a node dies before the first checkpoint, and the program starts again with the spare.
func losesEarly(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(`#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=1 --exclusive --no-kill
export LAM_CKPT_INTERVAL=1h
mkdir work; cd work
until [ -s log.0 -a -s log.1 ]; do sleep 0.1; done && touch ../ready &
lam srun --lam-spares=1 sh -ec 'mkdir dir.$PMI_RANK; echo once | tee -a log.$PMI_RANK; until [ -e ../hurry ]; do sleep 0.1; done'
echo end $?; cat log.*
`, "--output=out")
	c.AwaitFile("ready", limit)
	c.PowerOff(c.Nodes[1])
	hurry(t, c.Dir)
	if said := says(t, c, id, "COMPLETED"); !strings.Contains(said, "recovered, started again") {
		t.Errorf("it did not start again:\n%s", said)
	}
	wantOutput(t, filepath.Join(c.Dir, "out"), "once\nonce\nend 0\nonce\nonce\n")
}
