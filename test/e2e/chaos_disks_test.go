package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/progtest"
)

// disk is the state directory of a node: ext4 on a loop device.
type disk struct {
	dir, file string
	busy      bool // a fault is under way
}

// mountDisks gives every node a disk, where the machine allows. Only this goroutine and what
// it starts see them, so none stays mounted, however the run ends.
func (r *round) mountDisks() {
	runtime.LockOSThread() // for good: the thread ends with the round
	_, noTool := exec.LookPath("mkfs.ext4")
	_, noLoop := os.Stat("/dev/loop-control")
	if err := errors.Join(noTool, noLoop, unix.Unshare(unix.CLONE_NEWNS)); err != nil {
		progtest.SkipPart(r.t, "faults of disks", err.Error())
		return
	}
	state := r.dir + "/s"
	r.must("/bin/mkdir", "-m", "700", state)
	// A disk that is mounted anew has to show in the cluster's namespaces, too.
	r.asSelf(`mount --make-rslave / && mount --bind "$1" "$1" && mount --make-shared "$1"`, state)
	r.t.Cleanup(func() { r.asSelf(`umount -l "$1"`, state) })
	r.disks = map[job.NodeID]*disk{}
	for _, n := range r.nodes() {
		d := &disk{dir: filepath.Join(state, string(n)), file: filepath.Join(r.dir, string(n)+".disk")}
		r.asSelf(`mkdir "$1" && mkfs.ext4 -q -m 0 -E "root_owner=$3:$3,nodiscard" "$2" 1G && mount -o loop "$2" "$1" && chmod 700 "$1"`, d.dir, d.file, fmt.Sprint(r.u.uid))
		r.disks[n] = d
	}
}

// asSelf runs a script as who runs the test, not as the user of the cluster.
func (r *round) asSelf(script string, args ...string) {
	r.t.Helper()
	cmd := r.privileged().command(patience, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		r.t.Fatalf("%s %q: %v\n%s", script, args, err, out)
	}
}

// Requests to a file system (linux/fs.h, linux/ext4.h).
const (
	fsFreeze   = 0xc0045877
	fsThaw     = 0xc0045878
	fsShutDown = 0x8004587d
	noLogFlush = 2 // of fsShutDown: nothing more is written
)

func (r *round) tellDisk(d *disk, request uint) {
	r.t.Helper()
	fd, err := unix.Open(d.dir, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(fd, request, noLogFlush), unix.Close(fd))
	}
	if err != nil {
		r.t.Fatalf("%s: request %#x: %v", d.dir, request, err)
	}
}

// powerOff takes a node's power, and its disk loses what was not synced.
func (r *round) powerOff(node job.NodeID) func() {
	d := r.disks[node]
	if r.initPID(node) == 0 || d != nil && d.busy {
		return nil
	}
	r.must("lam", "fail", string(node))
	if d != nil {
		d.busy = true
		r.tellDisk(d, fsShutDown)
	}
	return func() { r.powerOn(node) }
}

// powerOn revives a node with what had reached its disk. That is a copy, as namespaces of other
// nodes may hold on to the file system that was shut down.
func (r *round) powerOn(node job.NodeID) {
	if d := r.disks[node]; d != nil {
		r.asSelf(`umount -l "$1" && cp --sparse=always "$2" "$2.new" && mv "$2.new" "$2" && mount -o loop "$2" "$1"`, d.dir, d.file)
		d.busy = false
	}
	// The command waits until all nodes are alive, which another fault may still prevent.
	revive := r.startCommand(patience, "lam", "revive", string(node))
	r.await(patience, "power", func() bool { return revive.ended() || r.initPID(node) != 0 })
	if r.initPID(node) == 0 {
		r.t.Fatalf("lam revive %s: %s", node, revive.err.String())
	}
}

// failDisk begins a fault of a disk.
func (r *round) failDisk(node job.NodeID, kind chaos.Kind) func() {
	d := r.disks[node]
	if d == nil || d.busy {
		return nil
	}
	d.busy = true
	switch kind {
	case chaos.DiskHangs:
		r.tellDisk(d, fsFreeze)
		return func() { r.tellDisk(d, fsThaw); d.busy = false }
	case chaos.DiskDies: // EIO for everything, until somebody reboots the node
		r.tellDisk(d, fsShutDown)
		return func() { r.must("lam", "fail", string(node)); r.powerOn(node) }
	}
	r.fill(d.dir + "/filler")
	return func() { r.asSelf(`rm "$1"`, d.dir+"/filler"); d.busy = false }
}

// fill makes a file that takes all the room there is.
func (r *round) fill(name string) {
	f, err := os.Create(name)
	for size, step := int64(0), int64(1<<30); err == nil && step >= 4096; {
		if err = syscall.Fallocate(int(f.Fd()), 0, size, step); errors.Is(err, syscall.ENOSPC) {
			step, err = step/2, nil
		} else {
			size += step
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		r.t.Fatal(err)
	}
}

// damage changes a bit in about half of the files of the images that a node holds.
func (r *round) damage(node job.NodeID, choice int) (heal func()) {
	if d := r.disks[node]; d != nil && d.busy {
		return nil
	}
	files, _ := filepath.Glob(fmt.Sprintf("%s/s/%s/jobs/%d/*/pod*/*", r.dir, node, r.id))
	for i, name := range files {
		if choice>>(i%20)&1 == 0 {
			continue
		}
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			continue // it was collected meanwhile
		}
		if info, err := f.Stat(); err == nil && info.Size() > 0 {
			b, at := []byte{0}, int64(choice+i)%info.Size() // another bit where epochs share a file
			_, err = f.ReadAt(b, at)
			if _, failed := f.WriteAt([]byte{b[0] ^ 1}, at); err == nil && failed == nil {
				heal = func() {}
			}
		}
		_ = f.Close() // nothing is buffered
	}
	return heal
}
