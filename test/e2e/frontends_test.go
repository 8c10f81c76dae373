package e2e

import (
	"cmp"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// One node and many make the same promises: each row runs under lam batch, whose run is ended and submitted
// again, and under mpirun, which loses a node.
func TestSamePromises(t *testing.T) {
	tier.Cluster(t)
	samePromises(t, "batch", "mpirun")
}

// So they do on RHEL 8, and without network namespaces. A local cluster needs those for its nodes, so only its pods lack them.
func TestSamePromisesAtOtherSites(t *testing.T) {
	tier.Cluster(t)
	for _, lacks := range tier.Names(t, 1, "rhel8", "nonet", "rhel8+nonet") {
		t.Run(lacks, func(t *testing.T) {
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			samePromises(t, "batch")
			if kernel, noNet := strings.CutSuffix(lacks, "nonet"); noNet {
				sitetest.Imitate(t, cmp.Or(strings.TrimSuffix(kernel, "+"), "nothing"))
			}
			samePromises(t, "mpirun")
		})
	}
}

func samePromises(t *testing.T, frontEnds ...string) {
	for _, row := range []struct {
		name  string
		users func(*testing.T, func(*testing.T, user))
		test  func(*testing.T, *frontEnd)
	}{
		{"name service and mounts", asUsers, seesTheSite},
		{"local socket and temporary file", asOneUser, keepsSocketAndTemporaryFile},
		{"streams of local servers", asOneUser, resetsUnixConnections},
		{"streams of TCP servers", asUsers, resetsTCPConnections},
		{"core numbers", asOneUser, movesToOtherCores},
		{"files rolled back", asOneUser, rollsFilesBack},
		{"input open for writing", asOneUser, copiesInputOpenForWriting},
		{"process differs", asOneUser, reportsDifferingProcess},
	} {
		for _, name := range frontEnds {
			t.Run(row.name+"/"+name, func(t *testing.T) {
				row.users(t, func(t *testing.T, u user) {
					row.test(t, &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: name == "batch"})
				})
			})
		}
	}
}

// frontEnd runs one program under lam batch or mpirun.
type frontEnd struct {
	*stoppedJob
	batch   bool
	options []string // of mpirun
	line    []string
	run     *run
}

// gates begins a shell script that can wait for pass.
const gates = `gate() { echo at $1; until [ -e $HOME/$1 ]; do sleep 0.05; done; }; `

func (f *frontEnd) pass(gate string) { f.put(f.dir, gate, "") }

// launch runs a program up to gate a.
func (f *frontEnd) launch(program ...string) {
	if f.line = append([]string{"lam", "batch"}, program...); !f.batch {
		f.bootAgain(2, 1)
		f.line = slices.Concat([]string{"mpirun", "-n", "1", "--ckpt-interval", "1h"}, f.options, program)
	}
	f.submit()
	f.run.awaitText("at a")
}

// submit starts the command unless it runs.
func (f *frontEnd) submit() {
	if f.run == nil || f.batch && f.run.ended() {
		cmd := f.command(3*time.Minute, f.line[0], f.line[1:]...)
		cmd.Dir = f.work
		f.run = f.follow(cmd)
	}
}

// checkpoint takes the only checkpoint, which ends the run of a batch job.
func (f *frontEnd) checkpoint() {
	if !f.batch {
		f.must("lam", "checkpoint", f.awaitNewestJob().String())
		return
	}
	formattest.Must(f.t, f.run.cmd.Process.Signal(syscall.SIGTERM))
	f.run.endsWith(job.ExitCheckpoint)
}

// finish kills the program, lets it continue from the checkpoint through the last gate, checks the exit status,
// and returns the output. A batch job repeats the output of its earlier runs.
func (f *frontEnd) finish(gate string, status int) string {
	f.t.Helper()
	if !f.batch {
		f.loseNode(1, 0)
	} else if !f.run.ended() {
		formattest.Must(f.t, f.run.cmd.Process.Kill())
		f.run.wait()
	}
	f.pass(gate)
	f.submit()
	out := f.run.endsWith(status)
	if f.batch {
		f.says("goes on from")
	}
	return out
}

func (f *frontEnd) says(text string) {
	f.t.Helper()
	if said := f.run.err.String(); !strings.Contains(said, text) {
		f.t.Errorf("no %q in:\n%s", text, said)
	}
}

// A connection to a local service is no obstacle, and large temporary files move with the program.
func keepsSocketAndTemporaryFile(t *testing.T, f *frontEnd) {
	const program = `use IO::Socket::UNIX; $| = 1; $big = "$ENV{TMPDIR}/big";
$s = IO::Socket::UNIX->new(Peer => "$ARGV[0]/service") or die $!;
open F, ">", $big or die $!; print F "x" x 2**20 for 1..65; close F; print "$big at a\n";
select undef, undef, undef, 0.05 until -e "$ARGV[0]/a"; print -s $big, " bytes, read ", sysread($s, $_, 1) // $!, "\n"`
	service, err := new(net.ListenConfig).Listen(t.Context(), "unix", f.dir+"/service")
	formattest.Must(t, err, os.Chmod(f.dir+"/service", 0o777))
	defer service.Close()
	f.launch("perl", "-e", program, f.dir)
	conn, err := service.Accept()
	formattest.Must(t, err)
	defer conn.Close()
	f.checkpoint()
	formattest.Must(t, os.Remove(strings.Fields(f.run.out.String())[0])) // it stays in a $TMPDIR that the site has set, which the next node lacks
	if out := f.finish("a", 0); !strings.Contains(out, "68157440 bytes, read Connection reset by peer") {
		t.Errorf("the program printed:\n%s", out)
	}
}

// A program gets the cores of its new place, which are those of its init. Each run of a batch job has other ones.
// A bound rank finds all cores taken, so it is not bound any more, and the user hears of it.
func movesToOtherCores(t *testing.T, f *frontEnd) {
	if runtime.NumCPU() < 2 {
		t.Skip("with one core there is nothing to bind to")
	}
	f.options = []string{"-H", "n2", "--bind-to", "core", "--report-bindings"}
	f.launch("sh", "-c", gates+`cores() { grep Cpus_allowed_list /proc/$1/status | cut -f2; }; cores $$; gate a; cores $$; cores 1`)
	f.checkpoint()
	taken := make(chan error, 1)
	if !f.batch {
		all, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
		formattest.Must(t, err)
		defer all.Close()
		go func() { // waits for the end of the node, and is there before the rank
			taken <- unix.FcntlFlock(all.Fd(), unix.F_OFD_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK})
		}()
	}
	lines := strings.Split(strings.TrimSpace(f.finish("a", 0)), "\n")
	if len(lines) != 4 || lines[2] == lines[0] || lines[2] != lines[3] {
		t.Fatalf("want the old cores, the gate, and twice the new cores: %q", lines)
	}
	if !f.batch {
		if err := <-taken; err != nil || strings.ContainsAny(lines[0], "-,") || !strings.ContainsAny(lines[2], "-,") {
			t.Errorf("bound to %q, then to %q: %v", lines[0], lines[2], err)
		}
		f.says("MCW rank 0 bound to socket 0[core ")
		f.says("ranks [0] are not bound to processors any more")
	}
}

// What the program does between the gates is done twice, and none of it could be repeated without a rollback.
func rollsFilesBack(_ *testing.T, f *frontEnd) {
	f.launch("sh", "-ec", gates+`exec 3>>log; echo one >&3; echo 1 >count; echo kept >old; : >scratch; gate a
		echo two >&3; read n <count; echo $((n+1)) >count; mkdir made; mv old made/new; rm scratch; gate b`)
	f.checkpoint()
	f.pass("a")
	f.submit()
	f.run.awaitText("at b")
	f.finish("b", 0)
	f.has("log", "one\ntwo\n")
	f.has("count", "2\n")
	f.has("made/new", "kept\n")
}

// The user replaces the working directory by a link to another one. The restored process enters it without an
// error and has another path, so the command must not end with the program's 0.
func reportsDifferingProcess(t *testing.T, f *frontEnd) {
	dir := f.dir + "/data"
	f.must("/bin/mkdir", dir, "other")
	f.differs = "working directory " + dir + ": it does not stay as it was set"
	f.launch("sh", "-c", gates+"cd "+dir+"; gate a; echo done")
	f.checkpoint()
	formattest.Must(t, os.Remove(dir), os.Symlink("other", dir))
	if out := f.finish("a", job.ExitInternal); !strings.HasSuffix(out, "done\n") {
		t.Errorf("the program did not reach its end:\n%s", out)
	}
	f.says(f.differs)
}

// Fortran opens its inputs for writing, too. The image has a copy of such a file, but none of the program's output.
func copiesInputOpenForWriting(t *testing.T, f *frontEnd) {
	f.must("/bin/sh", "-ec", `cd "$0"; echo mesh >input; touch -d '1 second ago' input`, f.work)
	f.launch("sh", "-ec", gates+`exec 3<>input 4<>output; sleep 0.05; echo result >&4; gate a; cat <&3`)
	f.checkpoint()
	copied := map[string]bool{}
	_ = filepath.WalkDir(f.dir, func(path string, _ os.DirEntry, _ error) error { // files of the daemons come and go
		if filepath.Base(path) != image.ManifestName {
			return nil
		}
		if img, err := image.OpenAt(filepath.Dir(path)); err == nil { // else a replica that is being written
			defer func() { _ = img.Close() }()
			for _, in := range img.Manifest().Inputs {
				copied[filepath.Base(in.Path)] = in.Copy != 0
			}
		}
		return nil
	})
	if !copied["input"] || copied["output"] {
		t.Errorf("copied: %v", copied)
	}
	if out := f.finish("a", 0); !strings.HasSuffix(out, "mesh\n") {
		t.Errorf("the program printed:\n%s", out)
	}
}
