package scheduler

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/job"
)

// Cost is the run time that a job has lost to its checkpoints in this cluster, as estimated.
type Cost struct {
	Epoch      job.Epoch `json:"epoch"`                 // the newest that was measured
	MS         float64   `json:"ms"`                    // of taking it
	StoreEpoch job.Epoch `json:"store_epoch,omitempty"` // the newest that was copied to a shared directory
	StoreMS    float64   `json:"store_ms,omitempty"`    // of that copy
	TotalMS    float64   `json:"total_ms"`
}

// LatestMS returns the cost of Epoch, with that of its copy.
func (c Cost) LatestMS() float64 {
	if c.StoreEpoch == c.Epoch {
		return c.MS + c.StoreMS
	}
	return c.MS
}

// Charge records the cost of a checkpoint, or with Store that of its copy to a shared directory. It carries the
// estimate, so that the log replays alike when the formula changes; the measurements are for the event.
type Charge struct {
	Job   job.ID     `json:"job"`
	Epoch job.Epoch  `json:"epoch"`
	Store bool       `json:"store,omitempty"`
	MS    float64    `json:"ms"`
	Parts cost.Parts `json:"parts"`
}

func (c *Charge) apply(t *txn) *apierror.Error {
	j, r := t.live(c.Job, 0)
	if r != nil {
		return r
	}
	epoch, ms := &j.Cost.Epoch, &j.Cost.MS
	if c.Store {
		epoch, ms = &j.Cost.StoreEpoch, &j.Cost.StoreMS
	}
	if c.Epoch <= *epoch {
		return nil // repeated
	}
	*epoch, *ms = c.Epoch, c.MS
	j.Cost.TotalMS += c.MS
	data := map[string]any{"cost_ms": c.MS, "stall_ms": cost.MS(c.Parts.Stall), "wall_ms": cost.MS(c.Parts.Wall), "cpu_ms": cost.MS(c.Parts.CPU), "bytes": c.Parts.Bytes}
	if c.Store {
		data["store"] = true
	}
	t.event(Event{Name: "checkpoint.cost", Job: j.ID, Epoch: c.Epoch, Data: data})
	t.changed(j.ID)
	return nil
}
