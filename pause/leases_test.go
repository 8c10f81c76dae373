package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// TestLeasesGiveWay: whoever puts the files back, in the rollback or before it, does not wait for the
// lease of a frozen program. The kernel would let it wait for lease-break-time, 45 s.
func TestLeasesGiveWay(t *testing.T) {
	exe := build(t, "leased")
	for _, inRollback := range []bool{true, false} {
		dir, ctx := t.TempDir(), testCtx(t)
		touch(t, dir, "early")
		touch(t, dir, "late")
		putBack := func(context.Context) error {
			return errors.Join(openAtOnce(filepath.Join(dir, "early")), openAtOnce(filepath.Join(dir, "late")))
		}
		cfg := Config{Job: 1, Node: "n1", Files: job.FilesUndo, Log: zerolog.Nop(), Undone: func(string) bool { return false }}
		if inRollback {
			cfg.Undo = putBack
		}
		p := start(t, exe, dir)
		pod := withEpoch(t, cfg, p)
		touch(t, dir, "go")
		await(t, "the second lease", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
		_, err := pod.Stop(ctx)
		if err == nil && !inRollback {
			err = putBack(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		rollBack(t, pod, 1, 1)
		p.wait()
	}
}

// TestWantedLeaseRefuses: a writer that waits for a lease would keep the rollback from taking it again,
// when the memory is overwritten already. It may have come before the epoch or after it.
func TestWantedLeaseRefuses(t *testing.T) {
	exe := build(t, "leased")
	for _, before := range []bool{true, false} {
		dir, ctx := t.TempDir(), testCtx(t)
		touch(t, dir, "early")
		p, opened := start(t, exe, dir), make(chan *os.File, 1)
		ask := func() {
			go func() {
				f, _ := os.OpenFile(filepath.Join(dir, "early"), os.O_WRONLY, 0) // Close reports a failure
				opened <- f
			}()
			waits := regexp.MustCompile(fmt.Sprintf(`-> LEASE +BREAKER +\w+ +%d `, os.Getpid()))
			await(t, "the writer", func() bool { locks, err := os.ReadFile("/proc/locks"); return err == nil && waits.Match(locks) })
		}
		if before {
			ask()
		}
		pod := withEpoch(t, Config{Job: 1, Node: "n1", Log: zerolog.Nop()}, p)
		if !before {
			ask()
		}
		if _, err := pod.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		_, err := pod.Rollback(ctx, 1, 1)
		if no := new(Refusal); !errors.As(err, &no) || !strings.Contains(err.Error(), "is being broken") {
			t.Errorf("before the epoch %t: %v", before, err)
		}
		if err := errors.Join(pod.Close(), p.cmd.Process.Kill(), (<-opened).Close()); err != nil {
			t.Error(err)
		}
	}
}

// TestWriterDuringRollback: a writer that came while the lease was given up once lost the program. One
// that came just after it was taken again broke it unnoticed: the signal was removed as not of the epoch.
func TestWriterDuringRollback(t *testing.T) {
	exe := build(t, "yields")
	for _, c := range []struct {
		name string
		late bool
		args []string
	}{{"early", false, nil}, {"early, F_SETSIG", false, []string{"rt"}}, {"late", true, []string{"rt"}}} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			touch(t, dir, "file")
			file := filepath.Join(dir, "file")
			p := start(t, exe, append([]string{file}, c.args...)...)
			var armed atomic.Bool
			cfg := Config{Job: 1, Node: "n1", Log: zerolog.Nop()}
			cfg.Sys = kernel.New(func(string, int) unix.Errno {
				if armed.Load() && errors.Is(openAtOnce(file), unix.EWOULDBLOCK) { // that has begun the break
					armed.Store(false)
				}
				return 0
			})
			cfg.Undo = func(context.Context) error {
				if armed.Store(c.late); c.late {
					return nil
				}
				f, err := os.OpenFile(file, os.O_WRONLY|unix.O_NONBLOCK, 0)
				t.Cleanup(func() { _ = f.Close() }) // nothing was written
				return err
			}
			r := rollBack(t, withEpoch(t, cfg, p), 1, 1)
			if notes := strings.Join(job.Texts(r.Notes), "\n"); !strings.Contains(notes, "broke the lease") {
				t.Errorf("notes: %q", notes)
			}
			p.wait()
		})
	}
}

// TestOwnWriterIsNoBreak: a descriptor that the program opened since the epoch does not cost it its lease.
func TestOwnWriterIsNoBreak(t *testing.T) {
	dir := t.TempDir()
	touch(t, dir, "early")
	touch(t, dir, "late")
	p := start(t, build(t, "leased"), dir)
	pod := withEpoch(t, Config{Job: 1, Node: "n1", Log: zerolog.Nop()}, p)
	touch(t, dir, "write")
	await(t, "the file is open", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
	rollBack(t, pod, 1, 1)
	p.wait()
}

// withEpoch returns a pod that has committed epoch 1 of p.
func withEpoch(t *testing.T, cfg Config, p *program) *Pod {
	t.Helper()
	images, err := image.OpenJob(t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	pod := New(cfg)
	t.Cleanup(func() { _, _ = pod.Close(), images.Close() }) // the test is over
	pod.SetRanks([]Rank{{PID: p.pid()}}, p.ext)
	if _, err := capture(testCtx(t), pod, 1); err != nil {
		t.Fatal(err)
	}
	keepEpoch(t, pod, images, 1)
	return pod
}

// openAtOnce opens a file for writing, and fails where that would wait for a lease.
func openAtOnce(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return f.Close()
}
