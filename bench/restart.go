package bench

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// PauseMS returns what a recovery took, in milliseconds, once the loss was
// known and without the wait for the fence: the part that a whole-job restart
// is compared with. The total of a bill counts from the decision, so detection
// is not in it; work that was done during the wait for the fence is.
func PauseMS(bill map[string]float64) float64 {
	if total, ok := bill["total"]; ok {
		return max(0, total-bill["fence"]+LoadedMS(bill))
	}
	return bill["stop"] + max(bill["rollback"], bill["restore"]) + bill["rewire"] + bill["refill"]
}

// LoadedMS estimates how much of the wait for the fence was used to build the lost ranks. A restart
// has no such wait to hide its work in, so a comparison has to count it.
func LoadedMS(bill map[string]float64) float64 {
	var serial float64
	for part := range strings.FieldsSeq("agree start skeleton layout fill files state release") {
		serial += bill[part]
	}
	return min(bill["fence"], max(0, serial-max(0, bill["total"]-bill["fence"])))
}

// retryAfter is the pause before a refused checkpoint is tried again.
const retryAfter = 250 * time.Millisecond

// Checkpoint takes a checkpoint. It tries repeatedly while the job runs, since the job may not be ready for
// one right after its start.
//
// Expected errors: *apierror.Error; the context's.
func (c *Cluster) Checkpoint(ctx context.Context, id job.ID) (control.Checkpointed, error) {
	for attempt := 0; ; attempt++ {
		done, err := c.client.Checkpoint(ctx, id)
		if err == nil || attempt == 20 {
			return done, err
		}
		if d, unknown := c.client.Job(ctx, id); unknown == nil && d.State.Final() {
			return done, err
		}
		if err := pause(ctx, retryAfter); err != nil {
			return done, err
		}
	}
}

// RestartTimes are the parts of a whole-job restart.
type RestartTimes struct {
	RebootMS  float64 `json:"reboot_ms"`  // lam halt and lam boot
	RestartMS float64 `json:"restart_ms"` // from the order to all ranks running
}

// MeasureRestart vacates a job that has committed an epoch, reboots the
// cluster and restarts the job from its images alone. r is the job's run,
// which ends as a result. The restarted job is left running.
//
// Expected errors: those of the commands; the job did not come back.
func (c *Cluster) MeasureRestart(ctx context.Context, id job.ID, r *Run) (RestartTimes, error) {
	var t RestartTimes
	err := c.Vacate(ctx, id, r)
	if err != nil {
		return t, err
	}
	began := time.Now()
	if err := c.Reboot(ctx); err != nil {
		return t, err
	}
	t.RebootMS = Millis(time.Since(began))
	t.RestartMS, err = c.Restart(ctx, id)
	return t, err
}

// Vacate checkpoints and ends a job, and waits for the end of r, its run.
//
// Expected errors: *apierror.Error; those of Run.Wait.
func (c *Cluster) Vacate(ctx context.Context, id job.ID, r *Run) error {
	if err := c.client.Do(ctx, id, control.Vacate); err != nil {
		return fmt.Errorf("bench: vacate job %v: %w", id, err)
	}
	_, err := r.Wait()
	return err
}

// Reboot ends the daemons and starts new ones, which find the images.
//
// Expected errors: those of Halt and Boot.
func (c *Cluster) Reboot(ctx context.Context) error {
	if err := c.Halt(ctx); err != nil {
		return err
	}
	return c.Boot(ctx)
}

// Restart starts a job from its images and returns after how many milliseconds it runs.
//
// Expected errors: *apierror.Error; the job did not come back.
func (c *Cluster) Restart(ctx context.Context, id job.ID) (float64, error) {
	began := time.Now()
	if _, err := c.client.Restart(ctx, id, 0, ""); err != nil {
		return 0, fmt.Errorf("bench: restart job %v: %w", id, err)
	}
	if _, err := c.AwaitState(ctx, id, job.Running); err != nil {
		return 0, err
	}
	return Millis(time.Since(began)), nil
}

// Millis is d in milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
