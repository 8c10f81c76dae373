package e2e

import (
	"os"
	"testing"
)

// observer prints what it sees of the site after each of the gates a and b in the directory $ARGV[0]. It keeps
// /etc/hosts open, and appends to a file in $ARGV[1].
const observer = `use Socket; $| = 1; getpwuid $<; open HOSTS, "/etc/hosts" or die $!;
for $gate ("a", "b") {
	print "at $gate\n"; select undef, undef, undef, 0.05 until -e "$ARGV[0]/$gate";
	print scalar getpwuid($<), " ", inet_ntoa(scalar gethostbyname "login"), "\n";
	system "cd $ARGV[1] && echo $gate >>log && cat log; stat -f -c '%n %T' /sys/fs/cgroup/*/";
	system q(ip -br link | while read name state mac rest; do
		[ "${mac#*:}" = "$mac" ] || grep -qx $mac /sys/class/net/${name%@*}/address || echo $name is not in /sys; done);
}`

// A program sees the site's users, host names, control groups and late mounts, also after a restart. Its
// connection to the name service times out before the checkpoint.
func seesTheSite(t *testing.T, f *frontEnd) {
	if !site.HasLogin() {
		t.Skip("only root can make the hosts of a site")
	}
	export := site.NewExport(t)
	if err := os.Chown(export.Source, f.u.uid, f.u.uid); err != nil {
		t.Fatal(err)
	}
	f.must("/bin/sh", "-c", "mkdir plain && touch plain/a plain/b")
	want := f.must("/usr/bin/perl", "-e", observer, "plain", "plain")
	f.launch("perl", "-e", observer, f.dir, export.Path)
	export.Mount(t, os.Getpid())
	f.pass("a")
	f.run.awaitText("at b")
	site.CloseIdle()
	f.checkpoint()
	if got := f.finish("b", 0); got != want {
		t.Errorf("got\n%swant\n%s%s", got, want, f.run.err.String())
	}
}
