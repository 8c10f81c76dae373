package job

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"strings"
)

// FirstPID is the lowest process id that a rank gets in its pid namespace. The ids below it are for init's threads.
const FirstPID = 1024

const (
	pidSpace   = 512     // between ranks, for their threads; also below pid_max
	maxPIDMax  = 4 << 20 // PID_MAX_LIMIT of the kernel
	pidSeedVar = "LAM_PID_SEED"
)

// PIDs says which process ids a job gets in its pid namespaces. Programs name files after their ids, so jobs that share a
// directory need different ones. A process gets an id of its node where that is possible, see Limit. The others count on
// from a Base that is drawn once, and stored. The jobs of releases up to 2683f688 have the zero value, which begins at
// FirstPID and fits every machine.
type PIDs struct {
	Base   int  `json:"base"`             // of the first rank
	Max    int  `json:"max"`              // the pid_max that the job needs of a node
	Seeded bool `json:"seeded,omitempty"` // by LAM_PID_SEED
}

// Limit returns the bound below which the job takes the ids of its node; 0 if it takes none.
func (p PIDs) Limit() int {
	if p.Seeded {
		return 0
	}
	return cmp.Or(p.Max, maxPIDMax)
}

// DrawPIDs draws the ids of a job at random. pidMax is the smallest pid_max of its nodes, and env its environment, in
// which LAM_PID_SEED makes the result repeatable.
func DrawPIDs(pidMax int, env []string) PIDs {
	var seed string
	for _, v := range env {
		if value, ok := strings.CutPrefix(v, pidSeedVar+"="); ok {
			seed = value
		}
	}
	n := crc32.ChecksumIEEE([]byte(cmp.Or(seed, rand.Text())))
	return PIDs{Base: FirstPID + int(n)%pidRoom(pidMax), Max: pidMax, Seeded: seed != ""}
}

// SmallestPIDMax returns the pid_max for DrawPIDs from those of the nodes. The kernel's default stands in for
// unknown values, which are 0.
func SmallestPIDMax(ofNodes []int) int {
	const usual = 32768
	smallest := 0
	for _, n := range ofNodes {
		if n = cmp.Or(n, usual); smallest == 0 || n < smallest {
			smallest = n
		}
	}
	return cmp.Or(smallest, usual)
}

// pidRoom is how many ids, from FirstPID on, a rank can get.
func pidRoom(pidMax int) int { return max(pidMax-FirstPID-pidSpace, 1) }

// Assign returns the process ids of the local ranks of a job that has size ranks, on a node with the given pid_max. Ids
// differ between the pods of a job where there is room; if not, only within the pod, and they may be closer together.
func (p PIDs) Assign(local []Rank, size, pidMax int) map[Rank]int {
	room, start := pidRoom(cmp.Or(p.Max, pidMax)), max(p.Base-FirstPID, 0)
	out := make(map[Rank]int, len(local))
	for i, r := range local {
		n, of := int(r), size
		if size*pidSpace > room {
			n, of = i, len(local)
		}
		out[r] = FirstPID + (start+n*min(pidSpace, max(room/max(of, 1), 1)))%room
	}
	return out
}

// Misfit says why the job cannot have its ids on a machine, "" if it can. An unknown machine fits.
func (p PIDs) Misfit(m *Machine) string {
	if m == nil || m.PIDMax == 0 || m.PIDMax >= p.Max {
		return ""
	}
	return fmt.Sprintf("kernel.pid_max is %d, and the job's process ids need %d", m.PIDMax, p.Max)
}

func (p PIDs) validate() error {
	if p != (PIDs{}) && (p.Max < 1 || p.Max > maxPIDMax || p.Base < FirstPID || p.Base >= FirstPID+pidRoom(p.Max)) {
		return fmt.Errorf("process ids from %d: they do not fit a pid_max of %d", p.Base, p.Max)
	}
	return nil
}
