package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/check/sitetest"
	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/job"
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

// observed is an observer whose directory is mounted only after its start.
type observed struct {
	*cluster
	export sitetest.Export
	want   string // its output without lampause
}

func newObserved(t *testing.T, u user) *observed {
	t.Helper()
	if !site.HasLogin() {
		t.Skip("only root can make the hosts of a site")
	}
	o := &observed{cluster: prepare(t, u), export: site.NewExport(t)}
	if err := os.Chown(o.export.Source, u.uid, u.uid); err != nil {
		t.Fatal(err)
	}
	o.must("/bin/sh", "-c", "mkdir plain gates && touch plain/a plain/b")
	o.want = o.must("/usr/bin/perl", "-e", observer, "plain", "plain")
	return o
}

// begin runs the observer under a command of lampause up to gate b, and lets its connection to the name
// service time out.
func (o *observed) begin(command ...string) *run {
	o.t.Helper()
	r := o.under(command...)
	r.awaitText("at a")
	o.export.Mount(o.t, os.Getpid())
	o.must("/bin/touch", "gates/a")
	r.awaitText("at b")
	site.CloseIdle()
	return r
}

func (o *observed) under(command ...string) *run {
	return o.startCommand(3*time.Minute, command[0], append(command[1:], "perl", "-e", observer, o.dir+"/gates", o.export.Path)...)
}

// A rank sees the site's users, host names, control groups and late mounts, also on the node that replaces its own.
func TestRankSeesTheSite(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		o := newObserved(t, u)
		o.bootAgain(2, 1)
		r := o.begin("mpirun", "-n", "1", "--ckpt-interval", "1h")
		id := o.awaitNewestJob()
		o.must("lam", "checkpoint", id.String())
		o.loseNode(id, 0)
		o.must("/bin/touch", "gates/b")
		if got := r.endsWith(0); got != o.want {
			t.Errorf("got\n%swant\n%s%s", got, o.want, r.err.String())
		}
	})
}

// So does a program on one node, also in its next run.
func TestBatchJobSeesTheSite(t *testing.T) {
	tier.Cluster(t)
	asUsers(t, func(t *testing.T, u user) {
		o := newObserved(t, u)
		r := o.begin("lam", "batch")
		if err := r.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		r.endsWith(job.ExitCheckpoint)
		o.must("/bin/touch", "gates/b")
		r = o.under("lam", "batch") // it repeats the output of the first run
		if got := r.endsWith(0); got != o.want || !strings.Contains(r.err.String(), "goes on from") {
			t.Errorf("got\n%swant\n%s%s", got, o.want, r.err.String())
		}
	})
}

// Pods get their addresses from --pod-range. Jobs that have the same ones stay apart, and a job keeps its own in
// a cluster with another range.
func TestPodRange(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		for _, bad := range []string{"172.20.0.0/24", "10.64.0.0/10"} {
			c.startCommand(time.Minute, "lam", "boot", "--local", "2", "--pod-range", bad).endsWith(job.ExitUsage)
		}
		c.bootAgain(2, 1, "--pod-range", "172.20.0.0/16")
		s := c.startStaged("")
		out := c.mpirun(time.Minute, "-n", "2", "-ppn", "1", "sh", "-c", "ring 2 >/dev/null && hostname -i")
		if got := strings.Join(strings.Fields(sortedLines(out)), " "); got != "172.20.0.1 172.20.0.2" {
			t.Errorf("the pods have the addresses %s", got)
		}
		s.pass(0)
		s.awaitText("stage 1")
		before := s.vacate()
		c.must("lam", "halt")
		c.bootAgain(2, 1)
		s.wantUndisturbed(before + s.restartOn(c))
	})
}
