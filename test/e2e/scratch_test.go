package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// One rank rolls back in place. The other loses its node with the disk.
func TestScratchAfterLostNode(t *testing.T) {
	tier.Cluster(t)
	const program = `$| = 1; $rank = $ENV{PMI_RANK}; @dirs = ("$ENV{TMPDIR}/w$rank", "/dev/shm/w", "$ARGV[0]/$rank");
sub gate { print "$rank at $_[0]\n"; select undef, undef, undef, 0.05 until -e "$ENV{HOME}/$_[0]" }
sub put { open my $f, $_[0] or die "$_[0]: $!"; print $f $_[1] }
sub get { open my $f, $_[0] or die "$_[0]: $!"; <$f> }
for (@dirs) {
	mkdir and mkdir "$_/old" or die; put ">$_/n", 1; put ">$_/old/a", "a"; put ">$_/r", "r"; link "$_/n", "$_/hard";
	open $open{$_}, "+>", "$_/open" or die; syswrite $open{$_}, "1";
}
gate "a";
for (@dirs) {
	put "+<$_/n", 1 + get "$_/n"; mkdir "$_/new" or die; put ">>$_/new/a", get "$_/old/a"; unlink "$_/old/a"; rmdir "$_/old";
	put ">$_/t", "+" . get "$_/r"; rename "$_/t", "$_/r"; syswrite $open{$_}, 1 + get "$_/open";
}
gate "b";
for $dir (@dirs) { print join(" ", "got", map { get "$dir/$_" } qw(hard new/a r open)), "\n" }`
	asOneUser(t, func(t *testing.T, u user) {
		disk, err := os.MkdirTemp("/var/tmp", "disk")
		formattest.Must(t, err, os.Chmod(disk, 0o777))
		defer os.RemoveAll(disk)
		f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u))}
		f.bootAgain(2, 1)
		f.line = []string{"mpirun", "-n", "2", "--map-by", "node", "--ckpt-interval", "1h", "perl", "-e", program, disk}
		f.submit()
		f.run.awaitText("0 at a")
		f.run.awaitText("1 at a")
		f.checkpoint()
		f.pass("a")
		f.run.awaitText("0 at b")
		f.run.awaitText("1 at b")
		formattest.Must(t, os.RemoveAll(disk+"/0"))
		if out := f.finish("b", 0); strings.Count(out, "got 2 a +r 12\n") != 6 {
			t.Errorf("the program printed:\n%s", out)
		}
		f.says("1 recovery")
	})
}

// Rank 0 is rebuilt with new files, and then rolls back in place to the same epoch, whose memory knows the old ones.
func TestSQLiteInScratchAfterLostNodes(t *testing.T) {
	tier.Cluster(t)
	const program = `import os, sqlite3, time
def gate(name):
    print(os.environ["PMI_RANK"], "at", name, flush=True)
    while not os.path.exists(os.environ["HOME"] + "/" + name): time.sleep(0.05)
for n in range(50): # so that the databases get numbers that a new /dev/shm does not give
    open("/dev/shm/other", "w").close(); os.remove("/dev/shm/other")
used, empty = sqlite3.connect("/dev/shm/used"), sqlite3.connect(os.environ["TMPDIR"] + "/empty" + os.environ["PMI_RANK"])
used.executescript("create table t(a); insert into t values(1)")
gate("a")
empty.executescript("create table t(a); insert into t values(1)")
for db in used, empty: db.executescript("insert into t values(2)")
gate("b")
for db in used, empty:
    db.executescript("insert into t values(4)")
    print("sum", db.execute("select sum(a) from t").fetchone()[0])`
	asOneUser(t, func(t *testing.T, u user) {
		f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u))}
		f.bootAgain(2, 2)
		f.line = []string{"mpirun", "-n", "2", "--map-by", "node", "--launcher", "pmi", "--ckpt-interval", "1h", "/usr/bin/python3", "-c", program}
		f.submit()
		f.run.awaitText("0 at a")
		f.run.awaitText("1 at a")
		f.checkpoint()
		f.pass("a")
		f.run.awaitText("0 at b")
		f.run.awaitText("1 at b")
		f.loseNode(1, 0)
		f.loseNode(1, 1)
		f.pass("b")
		if out := f.run.endsWith(0); strings.Count(out, "sum 7\n") != 4 {
			t.Errorf("the program printed:\n%s", out)
		}
	})
}
