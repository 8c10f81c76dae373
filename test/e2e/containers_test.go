package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// makeImage builds ~/image from the machine's own programs, those in its arguments, and their libraries.
const makeImage = `mkdir -p image && cd image && mkdir -p bin dev etc home mnt opt proc srv sys tmp var/tmp .singularity.d
touch etc/passwd etc/group etc/hosts etc/resolv.conf etc/bound
for p in sh sleep cat ls mv rm mkdir ln id chmod stat "$@"; do cp "$(command -v "$p")" bin; done
ldd bin/* | grep -o '[[:space:]]/[^ ]*' | sort -u | xargs cp -L --parents -t .
printf 'first\nsecond\n' >etc/lines
printf '#!/bin/sh\nexec "$@"\n' >.singularity.d/runscript; chmod +x .singularity.d/runscript`

// The options that bind data at /mnt, the gates at /opt, and a single file.
const (
	apptainerBinds = " --bind data:/mnt,$HOME:/opt,data:/srv:ro,single:/etc/bound "
	charliecloud   = "ch-run -b data:/mnt -b $HOME:/opt -b single:/etc/bound ~/image --"
)

// containedScript cannot repeat what it does between its gates without a rollback, and prints what it sees.
const containedScript = `gate() { echo at $1; until [ -e /opt/$1 ]; do sleep 0.1; done; }
echo "$PWD $GIVEN"; cd /mnt; echo 1 >count; echo kept >old; : >gone; ln -s /mnt/linked link; echo 1 >link
exec 3>>log 4</etc/lines 5</mnt 6<old; read line <&4; echo one >&3; [ -z "$OWN" ] || { exec 7>$OWN; echo 1 >&7; }
gate a
echo two >&3; read n <count; echo $((n+1)) >/mnt/count; mkdir ../mnt/made; mv old /mnt/made/new; rm gone; echo 2 >>link
echo more >>/etc/bound; stat -c %a linked >mode; chmod 600 link; [ -z "$OWN" ] || echo 2 >&7
gate b
for f in /srv/count /etc/lines; do (echo 9 >$f) 2>/dev/null || echo $f is read-only; done
cat <&4; cat <&6; cat log count made/new linked mode /etc/bound $OWN; id -u; pwd -P; ls / /proc/self/fd/5/../mnt; exit 3`

// withContainers prepares a front end whose user has both runtimes and an image with the programs.
func withContainers(t *testing.T, u user, batch bool, programs ...string) *frontEnd {
	if _, err := exec.LookPath("ch-run"); err != nil {
		t.Skip("Charliecloud is not installed")
	}
	f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: batch}
	f.env = append(f.env, "PATH="+f.bins+":"+os.Getenv("PATH")+":"+software.Conda(t, "apptainer", "apptainer=1.4")+"/bin", "APPTAINER_SILENT=1")
	f.must("/bin/sh", append([]string{"-ec", makeImage, "sh"}, programs...)...)
	return f
}

// inContainer returns the command line that runs a program with a runtime's command, which the shell expands.
func (f *frontEnd) inContainer(runtime string, program ...string) []string {
	if strings.Contains(runtime, ".sif") {
		f.must("/bin/sh", "-c", "apptainer build --mksquashfs-args '-noD -noF' image.sif image")
	}
	return append([]string{"/bin/sh", "-c", "mkdir -p data; : >>single; exec " + runtime + ` "$@"`, "sh"}, program...)
}

// containerUser returns the ordinary user, for whom it makes /dev/fuse what udev makes it, in the site's own
// mount namespace. Root's runtimes use no user namespace.
func containerUser(t *testing.T) user {
	users := usersHere(t)
	if site.HasLogin() {
		dir := t.TempDir()
		node := filepath.Join(dir, "fuse")
		formattest.Must(t, unix.Mount("fuse", dir, "tmpfs", 0, ""), unix.Mknod(node, unix.S_IFCHR, int(unix.Mkdev(10, 229))),
			os.Chmod(node, 0o666), unix.Mount(node, "/dev/fuse", "", unix.MS_BIND, ""), unix.Unmount(dir, unix.MNT_DETACH))
		t.Cleanup(func() { formattest.Must(t, unix.Unmount("/dev/fuse", unix.MNT_DETACH)) })
	} else if st, err := os.Stat("/dev/fuse"); err != nil || st.Mode()&0o006 != 0o006 {
		t.Skip("this user may not use /dev/fuse")
	}
	return users[len(users)-1]
}

// interrupt takes a checkpoint at gate a, and kills the program at gate b.
func (f *frontEnd) interrupt(status int) string {
	f.checkpoint()
	f.pass("a")
	f.submit()
	f.run.awaitText("at b")
	return f.finish("b", status)
}

func TestContainerResumes(t *testing.T) {
	tier.Site(t)
	u := containerUser(t)
	for _, row := range []struct{ name, runtime, sample string }{
		{"sif", "apptainer exec --cleanenv --env GIVEN=yes --pwd /etc" + apptainerBinds + "~/image.sif", "batch"},
		{"charliecloud", charliecloud, "mpirun"},
		{"contain", "singularity run --contain --env OWN=/tmp/own" + apptainerBinds + "~/image", "batch"},
		{"unpacked", "apptainer exec --unsquash" + apptainerBinds + "~/image.sif", ""},
		{"as root", strings.Replace(charliecloud, " ", " --uid 0 --gid 0 ", 1), ""},
	} {
		for _, name := range []string{"batch", "mpirun"} {
			if name != row.sample && !tier.Turn(t, row.name+"/"+name) {
				continue
			}
			t.Run(row.name+"/"+name, func(t *testing.T) {
				f := withContainers(t, u, name == "batch")
				line := f.inContainer(row.runtime, "sh", "-ec", containedScript)
				f.launch(line...)
				got := f.interrupt(3)
				f.has("data/count", "2\n")
				formattest.Must(t, os.RemoveAll(f.work+"/data"), os.Remove(f.work+"/single"))
				plain := f.command(time.Minute, line[0], line[1:]...)
				plain.Dir = f.work
				if want := f.follow(plain).endsWith(3); got != want {
					t.Errorf("the program printed:\n%s\nand without lampause:\n%s", got, want)
				}
			})
		}
	}
}

// Each of two nodes has two containers. The second loss restores a checkpoint of rebuilt containers.
func TestContainedRanksLoseNodes(t *testing.T) {
	tier.Site(t)
	u := containerUser(t)
	exe := filepath.Join(build().dir, "contained")
	formattest.Must(t, progtest.BuildMPI(t.Context(), ".", exe, "testdata/contained.c"))
	f := withContainers(t, u, false, exe)
	f.bootAgain(4, 2)
	f.line = slices.Concat([]string{"mpirun", "-n", "4", "--map-by", "node", "--ckpt-interval", "1h"},
		f.inContainer("apptainer exec"+apptainerBinds+"~/image.sif", "contained"))
	f.submit()
	f.run.awaitText("at a")
	f.checkpoint()
	f.loseNode(1, 1)
	if out := f.interrupt(0); !strings.HasSuffix(out, "at a\nat b\nsum 8\n") {
		t.Errorf("the program printed:\n%s", out)
	}
	f.has("data/written.3", "1")
	f.has("data/mapped.0", "1")
}

// The mounts are the script's own, and keep the node's root directory.
func TestOwnMountsResume(t *testing.T) {
	tier.Cluster(t)
	asUsers(t, func(t *testing.T, u user) {
		f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: true}
		f.launch("unshare", "-Urm", "sh", "-ec", gates+`to=$(printf 'a \377'); mkdir from "$to" memory alias; mount -n --bind from "$to"
			mount -n -t tmpfs none memory; mkdir memory/d; mount -n --bind memory/d alias; echo 1 >alias/f; cd "$to"; echo 1 >f
			exec 3</proc/self/ns/mnt; gate a; test /proc/self/fd/3 -ef /proc/self/ns/mnt
			echo 2 >>f; echo 2 >>../alias/f; gate b; cat ../memory/d/f; id -u`)
		if out := f.interrupt(0); !strings.HasSuffix(out, "at b\n1\n2\n0\n") {
			t.Errorf("the program printed:\n%s", out)
		}
		f.has("from/f", "1\n2\n")
	})
}

// The user renames the directory in which a contained program works, and starts anew under the old name.
func TestContainerFollowsRenamedDirectory(t *testing.T) {
	tier.Cluster(t)
	users := usersHere(t)
	f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, users[len(users)-1])), batch: true}
	f.launch("unshare", "-Urm", "sh", "-ec", gates+`mkdir -p data/run inside; mount -n --bind data inside; cd inside/run
		echo 1 >in; exec 3<in; gate a; cat <&3 >out; pwd -P`)
	f.checkpoint()
	f.must("/bin/sh", "-ec", `cd "$0"/data; mv run old; mkdir run; echo 2 | tee run/in >run/out`, f.work)
	if f.line = slices.Insert(f.line, 2, "--keep-changed"); !strings.HasSuffix(f.finish("a", 0), "/inside/old\n") {
		t.Errorf("the program printed:\n%s", f.run.out.String())
	}
	f.has("data/old/out", "1\n")
	f.has("data/run/out", "2\n")
}

// The container runs between two checkpoints, so none of them refuses its overlay.
func TestChangeInOverlayIsNamed(t *testing.T) {
	tier.Cluster(t)
	users := usersHere(t)
	f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, users[len(users)-1])), batch: true}
	f.launch("sh", "-ec", gates+`mkdir lower upper work root; gate a
		unshare -Urm sh -ec 'mount -n -t overlay -o lowerdir=lower,upperdir=upper,workdir=work,userxattr none root; echo 1 >>root/log'
		chmod -R u+rwx work; gate b`)
	f.interrupt(job.ExitInternal)
	f.says("root/log was changed in a container's writable overlay")
}

func TestUnsupportedContainerRunsOn(t *testing.T) {
	tier.Site(t)
	u := containerUser(t)
	rows := [][2]string{
		{"ch-run -m ~/ch.mnt -b $HOME:/opt ~/image.sqfs --", "ch-convert"},
		{"apptainer exec --writable-tmpfs -B $HOME:/opt ~/image", "--writable-tmpfs"},
		{"apptainer exec --pid -B $HOME:/opt ~/image", "--pid"},
		{"apptainer exec --underlay -B $HOME:/opt ~/image.sif", "--underlay"},
	}
	for _, row := range tier.Sample(t, 2, rows, func(row [2]string) string { return row[1] }) {
		t.Run(row[1], func(t *testing.T) {
			f := withContainers(t, u, true)
			f.refusals = row[1:]
			f.must("/bin/sh", "-c", "mksquashfs image image.sqfs -noD -noF; mkdir ch.mnt; mkfifo fifo")
			f.launch(f.inContainer(row[0], "sh", "-c", "echo at a; read x </opt/fifo; echo at the end")...)
			formattest.Must(t, f.run.cmd.Process.Signal(unix.SIGTERM))
			f.await(time.Minute, "the refusal", func() bool { return strings.Contains(f.run.err.String(), row[1]) })
			f.must("/bin/sh", "-c", "echo >fifo")
			f.run.awaitText("at the end")
			f.run.wait()
		})
	}
}

func TestChangedContainerImageIsRefused(t *testing.T) {
	tier.Site(t)
	f := withContainers(t, containerUser(t), true)
	f.launch(f.inContainer("apptainer exec"+apptainerBinds+"~/image", "sh", "-ec", containedScript)...)
	f.checkpoint()
	f.must("/bin/sh", "-c", "mv image/bin/sh old; cp image/bin/cat image/bin/sh")
	f.submit()
	if status, _ := f.run.wait(); status == 0 || status == 3 {
		t.Errorf("exit status %d", status)
	}
	f.says("the container image has changed since the checkpoint (/bin/sh")
	f.must("/bin/mv", "old", "image/bin/sh")
	f.pass("a")
	f.finish("b", 3)
	f.has("data/count", "2\n")
}

// The witness learns of a rebuilt container although no listener sees the engine's calls.
func TestContainerResumesOnRHEL8(t *testing.T) {
	tier.Site(t)
	sitetest.Imitate(t, "rhel8")
	TestContainerResumes(t)
}
