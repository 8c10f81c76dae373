package procfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// TreeFiles returns what the descriptors of a process and of its descendants refer to.
func TreeFiles(root int) []string {
	var out []string
	pids, _ := Tree(root) // none: it has ended
	for _, pid := range pids {
		fds, _ := FDs(pid) // likewise
		for _, fd := range fds {
			if to, err := os.Readlink(FDPath(pid, fd)); err == nil { // else closed meanwhile
				out = append(out, to)
			}
		}
	}
	return out
}

// UnreadSockets returns the connections with unread bytes, established or closed by the peer, under the
// names that TreeFiles has for them.
func UnreadSockets(all []Socket) map[string]bool {
	out := map[string]bool{}
	for _, s := range all {
		if s.Unread > 0 && (s.State == unix.BPF_TCP_ESTABLISHED || s.State == unix.BPF_TCP_CLOSE_WAIT) {
			out["socket:["+s.Inode+"]"] = true
		}
	}
	return out
}
