package procfs

import "testing"

func TestLocateAcrossNamespaces(t *testing.T) {
	node := MountTable(ParseMounts([]byte(`1 0 8:1 / / rw - ext4 a rw
2 1 0:2 / /home rw - nfs4 [fe80::1]:/users/ rw
3 1 8:1 /local/run2 /tmp/job rw - ext4 a rw
4 1 0:4 / /covered rw - tmpfs c rw
`)))
	container := MountTable(ParseMounts([]byte(`10 9 0:9 / / ro - overlay o ro
11 10 0:2 / /data rw - nfs4 [fe80::1]:/users/u/in rw
12 10 0:2 / /var/x rw - nfs4 [fe80::1]:/users/hidden rw
13 10 8:1 /var /var rw - ext4 a rw
14 10 8:1 /local/run2 /tmp rw - ext4 a rw
15 10 8:1 /tmp/p//deleted /etc/passwd rw - ext4 a rw
16 10 8:1 /covered /old rw - ext4 a rw
17 10 8:1 /first /twice rw - ext4 a rw
18 17 8:1 /second /twice rw - ext4 a rw
19 10 8:1 / /host rw - ext4 a rw
20 10 0:2 / /home/u rw - nfs4 [fe80::1]:/users/u rw
`)))
	for inside, want := range map[string]string{
		"/data": "/home/u/in", "/data/a b": "/home/u/in/a b", "/database": "", "/var/x/f": "/var/x/f", "/tmp/f": "/tmp/job/f",
		"/etc/passwd": "", "/old/f": "", "/twice/f": "/second/f", "/host": "/", "/host/etc": "/etc", "/": "",
		"/home/u/run": "/home/u/run",
	} {
		if got := node.Locate(container.At(inside), inside); got != want {
			t.Errorf("%s is %q on the node, want %q", inside, got, want)
		}
	}
}
