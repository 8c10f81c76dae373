package carry_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestSmallDisk: on a disk of 50 MB, a program can write a result of 24 MB whatever its memory.
func TestSmallDisk(t *testing.T) {
	tier.Engine(t)
	progtest.InNamespace(t, func(t *testing.T) {
		bin, hoard := t.TempDir(), progtest.Build(t, "testdata/hoard.c")
		install(t, bin)
		for mb, refusals := range map[string]int{"15": 0, "80": 1} {
			dir, log, gate := t.TempDir(), filepath.Join(bin, mb+".log"), filepath.Join(bin, mb+".gate")
			formattest.Must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=50m"))
			t.Cleanup(func() { formattest.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
			out, err := os.Create(log)
			formattest.Must(t, err)
			cmd := exec.CommandContext(t.Context(), filepath.Join(bin, "lam"), "batch", "--lam-interval=200ms", hoard, mb, gate, "24")
			cmd.Dir, cmd.Stderr = dir, out
			formattest.Must(t, cmd.Start(), out.Close())
			said := func() string {
				text, _ := os.ReadFile(log)
				return string(text)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second)
			t.Cleanup(cancel)
			for range wait.Ticks(ctx, 10*time.Millisecond) { // until a later image is the only one, or there is none
				images, _ := filepath.Glob(dir + "/.lam/*/*/[0-9]*")
				_, err := os.Stat(strings.Join(images, "") + "/COMMITTED")
				if len(images) == 1 && filepath.Base(images[0]) != "1" && err == nil || strings.Contains(said(), "not checkpointed") {
					break
				}
			}
			formattest.Must(t, os.WriteFile(gate, nil, 0o600))
			if err := errors.Join(ctx.Err(), cmd.Wait()); err != nil || strings.Count(said(), "MB needed, room for") != refusals || strings.Count(said(), "--lam-dir") != refusals {
				t.Errorf("%s MB: %v\n%s", mb, err, said())
			}
		}
	})
}

// TestPolledMemory: jobs that fit into a limit which Slurm polls are checkpointed, and not killed.
func TestPolledMemory(t *testing.T) {
	tier.Site(t)
	c := slurmtest.StartSite(t, 2, "JobAcctGatherType=jobacct_gather/linux", "TaskPlugin=task/none", "JobAcctGatherParams=OverMemoryKill")
	install(t, c.Dir)
	formattest.Must(t, os.Rename(progtest.Build(t, "testdata/hoard.c"), filepath.Join(c.Dir, "hoard")))
	for name, job := range map[string][]string{
		"one":   {"./hoard 400 one 0", "--mem=600M"},
		"grows": {"./hoard 250 grows 0 600", "--mem=1000M"},
		"two":   {"srun ./hoard 330 two 0", "--mem=600M", "--nodes=2"},
	} {
		id := c.SubmitBy([]string{"lam", "sbatch", "--lam-interval=2s", "--no-requeue"}, "#!/bin/sh\n"+job[0]+"\n", job[1:]...)
		c.Until(id, limit, "stored or ended", func(is map[string]string) bool {
			alone, _ := filepath.Glob(c.Dir + "/.lam/*-" + id + "/script/*/COMMITTED")
			several, _ := filepath.Glob(c.Dir + "/.lam/*-" + id + "/script/cluster/*/COMMITTED")
			return len(alone)+len(several) > 0 || is["Restarts"] != "0" || is["JobState"] != "RUNNING" && is["JobState"] != "PENDING"
		})
		formattest.Must(t, os.WriteFile(filepath.Join(c.Dir, name), nil, 0o600))
		is := c.Await(id, limit, "COMPLETED")
		said, err := os.ReadFile(is["StdErr"])
		if err != nil || is["Restarts"] != "0" || strings.Contains(string(said), "Exceeded job memory limit") { // Slurm 22.05 may fail to kill it
			t.Errorf("%s: %s restarts: %v\n%s", name, is["Restarts"], err, said)
		}
	}
}

// TestOutputOnAFullDisk: a program that fills the disk of .lam prints on into a pipe, and is stored once there is room.
func TestOutputOnAFullDisk(t *testing.T) {
	tier.Engine(t)
	progtest.InNamespace(t, func(t *testing.T) {
		bin, dir := t.TempDir(), t.TempDir()
		install(t, bin)
		formattest.Must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=50m"))
		t.Cleanup(func() { formattest.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
		const fill = "cat /dev/zero >big 2>&-; "
		want := strings.Repeat("y\n", 1<<20) + "gate\n"
		if out, _ := stopAndResume(t, bin, dir, fill+"yes | head -c 2M; : >big; gate"); out != want {
			t.Errorf("%d of %d bytes", len(out), len(want))
		}
		cmd := batchShell(t, bin, dir, fill+"head -c 40M /dev/zero; exit 3")
		if out, err := cmd.Output(); cmd.ProcessState.ExitCode() != 3 || len(out) != 40<<20 {
			t.Errorf("%v after %d bytes", err, len(out))
		}
	})
}

// TestAddressSpaceLimit: under `ulimit -v`, lam does not map a copy of all processes, and they are stored all the same.
func TestAddressSpaceLimit(t *testing.T) {
	tier.Engine(t)
	bin, dir, hoard := t.TempDir(), t.TempDir(), progtest.Build(t, "testdata/hoard.c")
	install(t, bin)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var said strings.Builder
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "lam"), "batch", "--lam-interval=1s", "sh", "-c", `until [ -e "$1/go" ]; do sleep 0.1; done; "$0" 400 "$1/end" 0`, hoard, bin)
	cmd.Dir, cmd.Stderr = dir, &said
	formattest.Must(t, cmd.Start())
	stored := func(bytes int64) {
		for range wait.Ticks(ctx, 10*time.Millisecond) {
			marks, _ := filepath.Glob(dir + "/.lam/*/*/*/COMMITTED")
			if slices.ContainsFunc(marks, func(mark string) bool { return progtest.Room(filepath.Dir(mark)) > bytes }) {
				return
			}
		}
	}
	stored(0)
	status, err := os.ReadFile(procfs.Path(cmd.Process.Pid, "status"))
	used, _ := procfs.Counter(status, "VmSize:")
	limit := uint64(used<<10 + 380<<20)
	formattest.Must(t, err, unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_AS, &unix.Rlimit{Cur: limit, Max: limit}, nil), os.WriteFile(bin+"/go", nil, 0o600))
	stored(400 << 20)
	formattest.Must(t, os.WriteFile(bin+"/end", nil, 0o600))
	if err := errors.Join(ctx.Err(), cmd.Wait()); err != nil || strings.Contains(said.String(), "not checkpointed") {
		t.Errorf("%v\n%s", err, &said)
	}
}
