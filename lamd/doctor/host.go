package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

const (
	gib         = 1 << 30
	leastMemory = 2 * gib
	leastDisk   = 2 * gib
	leastFiles  = 1024
)

// programs looks for what users bring: an MPI and a compiler.
func programs(ctx context.Context) []Result {
	var all []Result
	mpi := Result{Check: "MPICH", Status: Warn, Detail: "not found; lam demo and lam bench need it, your own MPI does not", Cure: "root: " + mpich.Install}
	libs, _ := filepath.Glob("/usr/lib/*/libmpich.so*") // the pattern is well-formed
	if p, err := exec.LookPath("mpichversion"); err == nil {
		detail := "found " + p
		if out, err := exec.CommandContext(ctx, p, "-v").Output(); err == nil {
			detail = strings.Join(strings.Fields(string(out)), " ")
		}
		mpi = Result{Check: mpi.Check, Status: OK, Detail: detail}
	} else if len(libs) > 0 {
		mpi = Result{Check: mpi.Check, Status: OK, Detail: libs[0]}
	}
	all = append(all, mpi)
	mpicc, err := mpich.Compiler(ctx)
	all = append(all, result("mpicc", err, mpicc, Warn, "root: "+mpich.Install))
	gcc, err := exec.LookPath("gcc")
	return append(all, result("gcc", err, gcc, Warn, "root: "+mpich.Install))
}

const checkTun = "/dev/net/tun"

// tun tests what is needed for connections out of a local cluster.
func tun() Result {
	f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err == nil {
		err = f.Close()
	}
	return result(checkTun, err, "open to you", Warn,
		"root: modprobe tun; chmod 666 /dev/net/tun, which is the default of udev; without it the ranks of a local cluster reach nothing outside of it")
}

// limits looks at what the shell allows.
func limits() []Result {
	var files unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files)
	if err != nil {
		return []Result{result("limits", err, "", Warn, "")}
	}
	open := Result{Check: "open files", Status: OK, Detail: count(files.Max, "at most")}
	if files.Max < leastFiles {
		open.Status, open.Cure = Warn, fmt.Sprintf("ulimit -n %d: every rank has a connection to every other", leastFiles)
	}
	return []Result{open}
}

// room looks at memory, disk and the directories.
func (c Config) room() []Result {
	var all []Result
	memory, err := memAvailable()
	r := result("memory", err, count(memory>>20, "MiB available"), Warn, "")
	if err == nil && memory < leastMemory {
		r.Status, r.Cure = Warn, "images are held in memory and on disk: up to three times the memory of the ranks of a node"
	}
	all = append(all, r)
	if c.State == "" {
		return all
	}
	dir, disk, err := filesys.Nearest(c.State)
	free := disk.Free
	r = result("disk", err, fmt.Sprintf("%d MiB free at %s", free>>20, dir), Missing, "set LAM_STATE_DIR to a directory on a disk with room")
	if err == nil && free < leastDisk {
		r.Status, r.Cure = Warn, "set LAM_STATE_DIR to a directory on a disk with room for the images"
	}
	all = append(all, r)
	err = paths.Dirs{Runtime: c.Runtime}.CheckSockets("n64")
	return append(all, result("runtime directory", err, c.Runtime, Missing, "export LAM_RUNTIME_DIR=/tmp/lam-"+strconv.Itoa(os.Getuid())))
}

// memAvailable reads /proc/meminfo, in bytes (proc_meminfo(5)).
func memAvailable() (uint64, error) {
	text, err := os.ReadFile("/proc/meminfo")
	if kib, ok := procfs.Counter(text, "MemAvailable:"); ok {
		return uint64(kib) << 10, nil
	}
	return 0, errors.Join(err, errors.New("/proc/meminfo: no MemAvailable"))
}
