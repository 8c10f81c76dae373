package launch

import (
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// meter measures the run time that running ranks lose to a checkpoint, because other processes use
// processors for its image. The kernel counts how long each process waited for a processor.
type meter struct {
	quiet reading // when the ranks began, or the last checkpoint was over
	begun reading // when the ranks went on after the stall
}

// reading is a sample of how long processes have waited for a processor.
type reading struct {
	at     time.Time
	waited map[int]time.Duration
}

// lost compares a reading at the end of a checkpoint with the earlier ones. On a busy machine
// processes always wait, so only the excess over the usual wait counts. Ranks wait for each other,
// so the largest loss counts for all.
func (m *meter) lost(end reading) time.Duration {
	if m.begun.at.IsZero() {
		return 0
	}
	var most time.Duration
	usual := m.begun.at.Sub(m.quiet.at).Seconds()
	for pid, waited := range end.waited {
		before, known := m.begun.waited[pid]
		earlier, old := m.quiet.waited[pid]
		if !known || !old || usual <= 0 {
			continue
		}
		share := (before - earlier).Seconds() / usual
		more := waited - before - time.Duration(share*float64(end.at.Sub(m.begun.at)))
		most = max(most, more)
	}
	return most
}

// read takes a reading of all processes of the ranks.
func (p *Processes) read() reading {
	r := reading{at: time.Now(), waited: map[int]time.Duration{}}
	for _, pid := range p.pids() {
		if s, err := procfs.ReadSchedstat(pid); err == nil { // else it has ended
			r.waited[pid] = s.Waited
		}
	}
	return r
}

// Resumed says that the ranks go on after the stall of a checkpoint.
func (p *Processes) Resumed() {
	now := p.read()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.meter.begun = now
}

// over restarts the meter after a checkpoint or a start, and returns the run time that the ranks lost.
func (p *Processes) over() time.Duration {
	now := p.read()
	p.mu.Lock()
	defer p.mu.Unlock()
	lost := p.meter.lost(now)
	p.meter = meter{quiet: now}
	return lost
}
