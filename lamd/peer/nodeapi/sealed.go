package nodeapi

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Sealed makes the COMMITTED record of an epoch out of the replicated record of its job. The job's
// other epochs are named without their images: these are most of a large job's
// record, and each epoch has them in its own.
func Sealed(j *scheduler.Job, e scheduler.Epoch) (image.Commit, error) {
	short := *j
	short.Epochs = slices.Clone(j.Epochs)
	for i := range short.Epochs {
		if short.Epochs[i].Epoch != e.Epoch {
			short.Epochs[i].Images = nil
		}
	}
	record, err := json.Marshal(&short)
	if err != nil {
		return image.Commit{}, fmt.Errorf("encode job record: %w", err)
	}
	digests := make(map[job.PodIndex]string, len(e.Images))
	for _, im := range e.Images {
		digests[im.Pod] = im.Written.Digest
	}
	return image.Commit{
		Job: j.ID, Epoch: e.Epoch, RaftIndex: e.Index, SetDigest: image.SetDigest(digests), Pods: digests, Record: record,
	}, nil
}

// The COMMITTED record grows with the job, so a copy on every node would grow with its square. In a job of more
// than fewPods, only the holders of the first recordPods images keep it. An epoch is of no use without these
// images, so the record lasts as long as the epoch does.
const (
	fewPods    = 16
	recordPods = 4
)

// KeepsRecord reports whether a node with these images of an epoch gets the record from Sealed. The others get
// that from Briefly.
func KeepsRecord(e scheduler.Epoch, held []job.PodIndex) bool {
	return len(e.Images) <= fewPods || slices.ContainsFunc(held, func(p job.PodIndex) bool { return p < recordPods })
}

// Briefly makes a COMMITTED record that says only that an epoch is committed.
func Briefly(j *scheduler.Job, e scheduler.Epoch) image.Commit {
	return image.Commit{Job: j.ID, Epoch: e.Epoch, RaftIndex: e.Index, SetDigest: e.SetDigest, Brief: true}
}
