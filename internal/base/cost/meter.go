package cost

import (
	"syscall"
	"time"
)

// OwnCPU returns the CPU time of this process, without that of its children.
func OwnCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Trace is the CPU time of this process during some work, in ascending samples that count from its start.
type Trace []sample

type sample struct{ at, cpu time.Duration }

// Record runs work and returns its trace. The samples allow a stall to be left out whose length is known only
// afterwards. Their distance grows with the time, so long work has few.
func Record(work func()) Trace {
	const shortest, perElapsed = 10 * time.Millisecond, 32
	start, before := time.Now(), OwnCPU()
	trace := Trace{{}}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for last := false; !last; {
			select {
			case <-stop:
				last = true
			case <-time.After(max(shortest, time.Since(start)/perElapsed)):
			}
			trace = append(trace, sample{time.Since(start), OwnCPU() - before})
		}
	}()
	work()
	close(stop)
	<-stopped
	return trace
}

// After returns Wall and CPU of the work from a time on.
func (t Trace) After(from time.Duration) Parts {
	for i := 1; i < len(t); i++ {
		if a, b, end := t[i-1], t[i], t[len(t)-1]; b.at > from {
			before := a.cpu + time.Duration(float64(b.cpu-a.cpu)*float64(from-a.at)/float64(b.at-a.at))
			return Parts{Wall: end.at - from, CPU: end.cpu - before}
		}
	}
	return Parts{}
}
