package nodeapi

import (
	"encoding/json"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Sealed makes the COMMITTED record of an epoch out of the replicated record of its job.
func Sealed(j *scheduler.Job, e scheduler.Epoch) (image.Commit, error) {
	record, err := json.Marshal(j)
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
