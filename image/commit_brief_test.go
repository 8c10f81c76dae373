package image

import (
	"errors"
	"testing"

	"github.com/lampause/lampause/job"
)

// A whole record replaces a brief one, never the other way round.
func TestBriefCommit(t *testing.T) {
	d := testDir(t)
	pods := map[job.PodIndex]string{testID.Pod: writeTest(t, d, testID, Options{}, 1).Digest}
	whole := Commit{Job: testID.Job, Epoch: testID.Epoch, RaftIndex: 5, Pods: pods, SetDigest: SetDigest(pods), Record: []byte("{}")}
	brief := Commit{Job: whole.Job, Epoch: whole.Epoch, RaftIndex: 6, SetDigest: whole.SetDigest, Brief: true}
	for i, c := range []Commit{brief, whole, brief} {
		if err := d.MarkCommitted(c); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Committed(c.Epoch); err != nil || got.Brief != (i == 0) || got.SetDigest != whole.SetDigest {
			t.Errorf("after record %d: %+v, %v", i, got, err)
		}
	}
	brief.SetDigest = "other"
	if err := d.MarkCommitted(brief); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a brief record of other images: %v", err)
	}
}
