package image

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

func TestCommittedVersion(t *testing.T) {
	d := testDir(t)
	w := writeTest(t, d, testID, Options{}, 1)
	pods := map[job.PodIndex]string{testID.Pod: w.Digest}
	c := Commit{Job: testID.Job, Epoch: testID.Epoch, Pods: pods, SetDigest: SetDigest(pods)}
	formattest.Must(t, d.MarkCommitted(c))
	const text = `{"job":"seven","version":99}`
	path := filepath.Join(filepath.Dir(w.Dir), committedName)
	formattest.Write(t, path, fmt.Sprintf("%s\n%016x\n", text, xxh3.HashString(text)))
	formattest.Refused(t, path, func() error { return d.MarkCommitted(c) })
	if _, err := d.Committed(c.Epoch); !errors.Is(err, ErrVersion) || IsDamage(err) {
		t.Errorf("%v, want ErrVersion and no damage", err)
	}
}

// A newer image is not replaced by a copy, as a damaged one is.
func TestManifestVersion(t *testing.T) {
	d := testDir(t)
	w := writeTest(t, d, testID, Options{}, 1)
	path := filepath.Join(w.Dir, ManifestName)
	b, err := os.ReadFile(path)
	formattest.Must(t, err)
	b[8] = 99
	sum := manifestSum(b)
	copy(b[40:], sum[:])
	writeOver(t, path, b)
	formattest.Refused(t, path,
		func() error { return fullCheck(d, testID) },
		func() error { _, err := d.Receive(testID.Epoch, testID.Pod, w); return err })
}

func TestUsedVersion(t *testing.T) {
	d := testDir(t)
	path := filepath.Join(d.Path(), usedName)
	formattest.Write(t, path, formattest.Newer)
	formattest.Refused(t, path, func() error { return d.Remove(1) })
}
