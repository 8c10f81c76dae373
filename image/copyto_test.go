package image

import (
	"context"
	"errors"
	"os"
	"testing"
)

// TestCopyToCrashes: whichever step of a copy fails, the epoch that was there is whole, and
// the new one is whole or not there. What they share is not copied.
func TestCopyToCrashes(t *testing.T) {
	from, to := testDir(t), testDir(t)
	m, w := twoEpochs(t, from)
	three, err := from.Open(3, testID.Pod)
	if err != nil {
		t.Fatal(err)
	}
	old := three.Written()
	if err := three.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := from.Copy(context.Background(), to, 3, testID.Pod, old, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	var copied int64
	untilSuccess(t, to, func() error {
		n, err := from.Copy(context.Background(), to, 4, testID.Pod, w, CopyOptions{})
		copied = max(copied, n)
		return err
	}, func(op string, err error) {
		if err := fullCheck(to, testID); err != nil {
			t.Fatalf("after %q: epoch 3: %v", op, err)
		}
		checkErr := checkModel(to, 4, testID.Pod, m)
		if err == nil && checkErr != nil || err != nil && !errors.Is(checkErr, os.ErrNotExist) {
			t.Fatalf("after %q (%v): epoch 4: %v", op, err, checkErr)
		}
	})
	if copied == 0 || copied >= w.Size() {
		t.Errorf("%d bytes copied of %d, though epochs share some", copied, w.Size())
	}
	if n, err := from.Copy(context.Background(), to, 4, testID.Pod, w, CopyOptions{}); n != 0 || err != nil {
		t.Errorf("again: %d bytes, %v", n, err)
	}
}

// The epoch may go while it is copied: a newer one was committed.
func TestCopyToOfWhatGoes(t *testing.T) {
	from, to := testDir(t), testDir(t)
	w := Brief(writeTest(t, from, testID, Options{}, 1))
	to.step = func(string) error {
		to.step = nil
		return from.Remove(testID.Epoch)
	}
	if _, err := from.Copy(context.Background(), to, testID.Epoch, testID.Pod, w, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := fullCheck(to, testID); err != nil {
		t.Error(err)
	}
}

// A brief list is checked against the manifest: another image is not taken for the one that was announced.
func TestCopyToOfAnotherImage(t *testing.T) {
	from, to := testDir(t), testDir(t)
	w := Brief(writeTest(t, from, testID, Options{}, 1))
	w.Digest = listDigest(w.Files)
	if _, err := from.Copy(context.Background(), to, testID.Epoch, testID.Pod, w, CopyOptions{}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("copied: %v", err)
	}
}
