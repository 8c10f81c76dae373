// Package cost estimates how much run time a job loses to a checkpoint, and derives from that when the next one
// is due. Cluster jobs and batch jobs share both.
//
// The estimate uses only lampause's own CPU time and the size of its images. The ranks' waits for a processor,
// or the machine's system time, would also grow with foreign load and with the program's helper processes.
package cost

import "time"

// kernelPerGB is what a GB of new pages takes from the ranks, for each copy that is written, without showing in the
// CPU time of a process: interrupts and kernel threads of disk and network, and the faults of write tracking.
// Direct writes alone lose 0.1 to 0.4 s per GB.
const kernelPerGB = 250 * time.Millisecond

// Parts are the measurements of one checkpoint.
type Parts struct {
	Stall time.Duration `json:"stall_ns"`   // for which ranks were frozen
	Wall  time.Duration `json:"wall_ns"`    // for which lampause worked beside the running ranks
	CPU   time.Duration `json:"cpu_ns"`     // of that work, summed over the nodes whose cores ranks use
	Bytes int64         `json:"size_bytes"` // that this work wrote there
}

// Total returns the run time that the job has lost. Ranks wait for each other, so work on any of their cores holds
// up all of them, though not for longer than it lasts.
func (p Parts) Total() time.Duration {
	kernel := time.Duration(float64(p.Bytes) / 1e9 * float64(kernelPerGB))
	return p.Stall + min(p.Wall, p.CPU+kernel)
}

// Without takes out of the work a time that Stall has already, because ranks waited for their image. The work is
// taken to be spread evenly.
func (p Parts) Without(held time.Duration) Parts {
	if held <= 0 || p.Wall <= 0 {
		return p
	}
	rest := max(0, p.Wall-held)
	share := float64(rest) / float64(p.Wall)
	return Parts{Stall: p.Stall, Wall: rest, CPU: time.Duration(float64(p.CPU) * share), Bytes: int64(float64(p.Bytes) * share)}
}

// Plus adds work that followed.
func (p Parts) Plus(q Parts) Parts {
	return Parts{Stall: p.Stall + q.Stall, Wall: p.Wall + q.Wall, CPU: p.CPU + q.CPU, Bytes: p.Bytes + q.Bytes}
}

// Guess returns the cost of a checkpoint of which only the duration is known. The default interval then leaves the
// disks idle for 19 parts in 20.
func Guess(took time.Duration) time.Duration { return 20 * took / Payback }

// MS converts a duration to the milliseconds of the log and the API.
func MS(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// FromMS is the inverse of MS.
func FromMS(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
