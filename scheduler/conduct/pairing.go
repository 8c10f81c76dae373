package conduct

import (
	"encoding/json"

	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
)

// pairing is what the pods have said of their connections in a checkpoint. They pair these among themselves, unless one
// of them cannot.
type pairing struct {
	sum   uint64                           // of podapi.PhaseReply.Sum
	marks map[job.PodIndex]json.RawMessage // nil if the pods pair
}

// noteFreeze takes a pod's answer to the freeze.
func (p *pairing) noteFreeze(rep *podapi.PhaseReply) {
	if !rep.Pairs && p.marks == nil {
		p.marks = map[job.PodIndex]json.RawMessage{}
	}
}

// fillCapture tells a pod who pairs.
func (p *pairing) fillCapture(_ job.PodIndex, q *podapi.PhaseRequest) { q.Pairs = p.marks == nil }

// noteCapture takes a pod's answer to capture-recv.
func (p *pairing) noteCapture(pod job.PodIndex, rep *podapi.PhaseReply) {
	if p.marks != nil {
		p.marks[pod] = rep.Marks
	} else {
		p.sum += rep.Sum
	}
}

// findPeers returns what each pod gets with its resume.
func (p *pairing) findPeers(pair Pair) (peers map[job.PodIndex]json.RawMessage, err error) {
	if p.marks != nil {
		peers, err = pair(p.marks)
	}
	return peers, err
}
