package images

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/test/faketime"
)

// takenOver notes the life that another cluster began, with all epochs that there are.
func takenOver(dir, life string) error {
	is, err := runs(dir)
	text, terr := running{Life: life, Epochs: is.Epochs}.text()
	return errors.Join(err, terr, statefile.Replace(filepath.Join(dir, runsName), text))
}

// TestOneLifeAtATime: a job that runs in one cluster is not restarted in another, and ends
// where it was out of touch while another cluster took it over.
func TestOneLifeAtATime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		beats := func(life, next string, taken bool) {
			t.Helper()
			if got, err := beat(dir, life, next, nil); err != nil || got != taken {
				t.Errorf("%s: taken %v, %v", life, got, err)
			}
		}
		takes := func(former, life string, code apierror.Code, after time.Duration) {
			t.Helper()
			since := time.Now()
			if err := take(t.Context(), dir, former, "", life); apierror.CodeOf(err) != code || time.Since(since) != after {
				t.Errorf("%s: %v after %v", life, err, time.Since(since))
			}
		}
		beats("one", "", false)
		go func() {
			time.Sleep(silentFor - 2*time.Second - time.Millisecond)
			beats("one", "", false)
		}()
		takes("", "two", apierror.Busy, silentFor-2*time.Second)
		takes("", "two", "", silentFor+noticed)
		beats("two", "", false)
		beats("one", "", true)
		beats("one", ended, true) // its end is not that of the other
		takes("two", "three", "", 0)
		beats("three", ending, false)
		takes("", "four", "", endingFor)
		go func() {
			time.Sleep(1500 * time.Millisecond)
			beats("four", ended, false)
		}()
		takes("", "five", "", 2*time.Second) // it has ended meanwhile, and does not run
		beats("five", ended, false)
		beats("four", "", true) // which was out of touch all the time
		takes("", "six", "", 0)
		beats("six", finished, false)
		beats("six", "", false) // began before
		takes("six", "seven", apierror.Busy, 0)
	})
}

// TestRefusedRestart: a cluster that was out of touch goes on with its job when another one could
// not restart it, whose ranks stood still until that was known.
func TestRefusedRestart(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		says := func(life, next string) error {
			taken, err := beat(dir, life, next, []job.Epoch{3})
			if taken {
				t.Errorf("%s ends", life)
			}
			return err
		}
		err := says("none", refused)
		if is, rerr := runs(dir); errors.Join(err, rerr) != nil || is.Next != ended {
			t.Errorf("%+v, %v", is, err)
		}
		if err := errors.Join(says("one", ""), take(t.Context(), dir, "", "", "two")); err != nil {
			t.Fatal(err)
		}
		if err := says("one", ""); apierror.CodeOf(err) != apierror.Busy {
			t.Errorf("it computes, though another cluster may begin: %v", err)
		}
		if _, err := beat(dir, "two", refused, nil); err != nil {
			t.Fatal(err)
		}
		if is, err := runs(dir); err != nil || is.Life != "one" || len(is.Epochs) != 1 {
			t.Errorf("%+v, %v", is, err)
		}
		if err := says("one", ""); err != nil {
			t.Error(err)
		}
		if err := take(t.Context(), dir, "", "one", "three"); err != nil {
			t.Error(err)
		}
		if taken, err := beat(dir, "one", "", nil); taken || apierror.CodeOf(err) != apierror.Busy {
			t.Errorf("taken %v, %v", taken, err)
		}
		time.Sleep(silentFor)
		if taken, err := beat(dir, "one", "", nil); !taken || err != nil {
			t.Errorf("it waits for ever for a restart that was given up: %v", err)
		}
		if err := take(t.Context(), dir, "", "one", "four"); apierror.CodeOf(err) != apierror.Busy {
			t.Errorf("files may have gone on with another life: %v", err)
		}
	})
}

// TestTwoRestartsAtOnce: of clusters that wait for the same silence, one goes on.
func TestTwoRestartsAtOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if _, err := beat(dir, "one", "", nil); err != nil {
			t.Fatal(err)
		}
		go func() {
			time.Sleep(silentFor + time.Second)
			if err := takenOver(dir, "three"); err != nil { // it has looked before
				t.Error(err)
			}
		}()
		if err := take(t.Context(), dir, "", "", "two"); apierror.CodeOf(err) != apierror.Busy {
			t.Error(err)
		}
	})
}

// TestHaltAfterTheEnd: what a cluster says as it is halted does not keep others from a job that
// has ended, nor allow what cannot be restarted.
func TestHaltAfterTheEnd(t *testing.T) {
	l := stored(t)
	l.log.Retired, l.log.State = true, job.Failed
	for _, want := range []string{ended, finished} {
		if err := l.Release(lamdtest.Context(t), l.dir, l.State().Jobs[7], false); err != nil {
			t.Fatal(err)
		}
		if is, err := runs(l.dir); err != nil || is.Next != want {
			t.Errorf("%+v, %v; want %s", is, err, want)
		}
		l.log.State, l.log.Spec.Files, l.log.Spec.FilesDirs = job.Done, string(job.FilesUndo), []string{"/data"}
	}
}

// TestDelayedBeat: a note that was begun before another life does not replace it.
func TestDelayedBeat(t *testing.T) {
	dir := t.TempDir()
	if _, err := beat(dir, "one", "", nil); err != nil {
		t.Fatal(err)
	}
	late, err := os.OpenFile(filepath.Join(dir, runsName), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := take(t.Context(), dir, "one", "", "two"); err != nil {
		t.Fatal(err)
	}
	text, err := running{Life: "one"}.text()
	if err == nil {
		_, err = late.WriteAt(text, 0)
	}
	is, rerr := runs(dir)
	if err := errors.Join(err, rerr, late.Close()); err != nil || is.Life != "two" {
		t.Errorf("%+v, %v", is, err)
	}
}

// TestRestartFromFullDirectory: what a restart notes there has room where the last note had.
func TestRestartFromFullDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Skipf("mount a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	if _, err := beat(dir, "one", ended, nil); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "image"), make([]byte, 1<<20), 0o600); !apierror.FullDisk(err) {
		t.Fatal(err)
	}
	if err := take(t.Context(), dir, "", "", "two"); err != nil {
		t.Error(err)
	}
	if is, err := runs(dir); err != nil || is.Life != "two" {
		t.Errorf("%+v, %v", is, err)
	}
}

// TestRoomInSharedDirectory: when the disk is full, the newest checkpoint is what stays, and
// one that is on its way.
func TestRoomInSharedDirectory(t *testing.T) {
	l := newLeading(t)
	for e := job.Epoch(3); e <= 4; e++ {
		if _, err := l.Save(lamdtest.Context(t), 7, e, l.dir); err != nil {
			t.Fatal(err)
		}
	}
	dir, err := image.OpenJob(l.dir, 7)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dir.Close() }()
	if err := errors.Join(os.Mkdir(filepath.Join(l.dir, "5"), 0o700), newestOnly(dir, []job.Epoch{3, 4, 5})); err != nil {
		t.Fatal(err)
	}
	all, err := dir.Epochs()
	if err != nil || !slices.EqualFunc(all, []job.Epoch{4, 5}, func(i image.EpochInfo, e job.Epoch) bool { return i.Epoch == e }) || l.in(t) != 4 {
		t.Errorf("epochs %v, %v", all, err)
	}
}
