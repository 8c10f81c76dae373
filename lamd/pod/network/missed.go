package network

import (
	"context"
	"os"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/lamd/nodelink"
)

// Missed waits until a process tries to reach the outside from a pod that has no way there, and
// returns why there is none. Most jobs never try, and their users need no warning. It returns ""
// when ctx ends, or when the kernel does not report such tries.
func (l *Link) Missed(ctx context.Context) (why string) {
	var before uint64
	at := 0
	for range wait.AlignedTicks(ctx, calm) {
		text, err := os.ReadFile("/proc/self/net/snmp")
		if err != nil {
			return ""
		}
		now := procfs.SNMPCounter(string(text), "Ip", "OutNoRoutes")
		_, _, state := l.place()
		// While the links are down again, packets for other pods have no route either.
		if state > 0 && (state == at || at == 0) && now > before && !nodelink.HasWayOut() {
			return l.whyShut()
		}
		before, at = now, state
	}
	return ""
}

func (l *Link) whyShut() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.shut != nil {
		return l.shut.Error()
	}
	return "the process that carried what they say there has ended"
}
