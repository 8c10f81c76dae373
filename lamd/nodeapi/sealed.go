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
