package conduct

import (
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// lossShare is the inverse of the share of its time that a job may spend on checkpoints after repeated losses.
const lossShare = 20

// lossPace brings a checkpoint forward when the journal of a job's files has lost something. The first such checkpoint
// begins at once. A disk that stays full loses again after each, so they keep a distance.
type lossPace struct {
	notBefore time.Duration
	wanted    bool // a loss is waiting for a checkpoint
}

// advance returns the time of the next checkpoint, which is planned for at. A job without periodic checkpoints gets none.
func (p *lossPace) advance(j *scheduler.Job, now, at time.Duration) time.Duration {
	var newest job.Epoch
	if e := j.Newest(); e != nil {
		newest = e.Epoch
	}
	if !j.JournalLoss.NeedsCheckpoint(newest) {
		return at
	}
	p.wanted = true
	return min(at, max(now, p.notBefore))
}

// noteCheckpoint follows the commit of a checkpoint.
func (p *lossPace) noteCheckpoint(begun, now time.Duration) {
	if p.wanted {
		p.wanted, p.notBefore = false, begun+lossShare*(now-begun)
	}
}

// followLoss brings the planned checkpoint forward. Without one, or after a failure, planCheckpoint or a retry follows.
func (s *schedule) followLoss(j *scheduler.Job, now time.Duration) {
	if s.at > 0 && s.delay == 0 {
		s.at = s.loss.advance(j, now, s.at)
	}
}
