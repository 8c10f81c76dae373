package stdio

import "github.com/lampause/lampause/job"

// KeepInput has the sender keep all input until the first commit, for a job that may start again.
// inc is the incarnation of the pod.
func (s *Streams) KeepInput(inc job.Incarnation) {
	if s.in == nil {
		return
	}
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	s.in.keepIn = inc
}

// StartAgain tells readers that all output begins again in incarnation inc. Precondition: no rank has
// started in this pod.
func (s *Streams) StartAgain(inc job.Incarnation) error {
	var start State
	for _, k := range s.out.keys() {
		start.Outputs = append(start.Outputs, outputState{Rank: k.rank, FD: k.fd})
	}
	return s.out.seed(start, inc)
}
