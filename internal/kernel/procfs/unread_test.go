package procfs_test

import (
	"testing"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Lines of /proc/net/tcp: a listener, an idle connection, one with unread
// bytes, one being closed.
const procTCP = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0A08090A:8AE7 00000000:0000 0A 00000000:00000001 00:00000000 00000000     0        0 11 1 0 100 0 0 10 0
   1: 0A08090A:8AE7 0B08090A:9000 01 00000000:00000000 00:00000000 00000000     0        0 12 1 0 20 4 0 10 -1
   2: 0A08090A:8AE8 0B08090A:9001 01 00000000:00000019 00:00000000 00000000     0        0 13 1 0 20 4 0 10 -1
   3: 0A08090A:8AE9 0B08090A:9002 04 00000001:00000000 01:00000014 00000000     0        0 0 1 0 20 4 0 10 -1
`

func TestUnreadSockets(t *testing.T) {
	unread := procfs.UnreadSockets(procfs.ParseSockets(procTCP))
	if len(unread) != 1 || !unread["socket:[13]"] {
		t.Errorf("unread %v", unread)
	}
}

func FuzzUnreadSockets(f *testing.F) {
	f.Add("   2: 0A08090A:8AE8 0B08090A:9001 01 00000000:00000019 00:0 0 0 0 13")
	f.Fuzz(func(_ *testing.T, text string) { procfs.UnreadSockets(procfs.ParseSockets(text)) })
}
