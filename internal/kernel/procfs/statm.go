package procfs

import (
	"fmt"
	"os"
)

// Usage is the memory of processes, in bytes.
type Usage struct {
	Virtual      int64
	Resident     int64 // a shared page counts for each process
	Proportional int64 // an estimate: the anonymous pages of all, and the other pages of the one that has the most
}

// TreeUsage adds up /proc/PID/statm of pid and its descendants.
func TreeUsage(pid int) (sum Usage, _ error) {
	pids, err := Tree(pid)
	page, mostShared := int64(os.Getpagesize()), int64(0)
	for _, pid := range pids {
		var size, resident, shared int64
		text, _ := Read(pid, "statm") // it may have ended
		if _, err := fmt.Sscan(string(text), &size, &resident, &shared); err != nil {
			continue
		}
		sum = Usage{sum.Virtual + size*page, sum.Resident + resident*page, sum.Proportional + (resident-shared)*page}
		mostShared = max(mostShared, shared*page)
	}
	sum.Proportional += mostShared
	return sum, err
}
