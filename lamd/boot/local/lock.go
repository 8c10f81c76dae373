package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// locks are the claims of a cluster on its two directories.
type locks struct {
	runtime, state *os.File
	made           bool   // the runtime directory is ours to remove
	madeState      bool   // so is the state directory
	note           string // what was cleaned up, empty for nothing
}

// undo gives the directories back as they were found.
func (l *locks) undo(d paths.Dirs) {
	if l.runtime != nil {
		unclaim(d, l.made)
	} else if l.made {
		_ = os.Remove(d.Runtime)
	}
	if l.state != nil {
		_ = os.Remove(l.state.Name())
	}
	if l.madeState {
		_ = os.Remove(d.State)
	}
	l.close()
}

// absent reports whether nothing has this name.
func absent(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func sameDir(a, b string) bool {
	ofA, errA := os.Stat(a)
	ofB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(ofA, ofB)
}

func (l *locks) close() {
	for _, f := range []*os.File{l.runtime, l.state} {
		if f != nil {
			_ = f.Close()
		}
	}
}

// claim takes the runtime and the state directory for a new cluster. What a
// dead cluster left behind is removed.
//
// Expected errors: *apierror.Error with job.ExitConfig when a cluster or a daemon is
// alive there or when the leftovers cannot be judged; with job.ExitPermission
// when a directory cannot be used.
func claim(ctx context.Context, d paths.Dirs) (l locks, err error) {
	l.made, l.madeState = absent(d.Runtime), absent(d.State)
	defer func() {
		if err != nil {
			l.undo(d)
			l = locks{}
		}
	}()
	for _, dir := range []string{d.Runtime, d.State} {
		if err := paths.EnsurePrivate(dir); err != nil {
			return l, refuse(job.ExitPermission, "cannot use directory: %w", err)
		}
	}
	if sameDir(d.Runtime, d.State) {
		return l, refuse(job.ExitConfig, "LAM_RUNTIME_DIR and LAM_STATE_DIR are both %s; set one of them to another directory", d.State)
	}
	if l.runtime, err = lockRuntime(ctx, d); err != nil {
		return l, usedError(d, d.Runtime, err)
	}
	dead, err := clearStale(ctx, d)
	if err != nil {
		return l, err
	}
	if dead != nil {
		l.made = l.made || dead.MadeRuntime
		l.note = fmt.Sprintf("removed the remains of a local cluster that died (holder pid %d)", dead.HolderPID)
	}
	if l.state, err = statefile.Lock(filepath.Join(d.State, "cluster.lock")); err != nil {
		return l, usedError(d, d.State, err)
	}
	return l, nil
}

// lockRuntime locks the runtime directory. A holder that has been killed but
// still is dying has the lock, yet does not answer; it is given a moment.
func lockRuntime(ctx context.Context, d paths.Dirs) (*os.File, error) {
	const moment = 5 * time.Second
	deadline := time.Now().Add(moment)
	for {
		f, err := statefile.Lock(d.ClusterLock())
		if !errors.Is(err, statefile.ErrLocked) || ctx.Err() != nil || time.Now().After(deadline) {
			return f, err
		}
		asking, cancel := context.WithTimeout(ctx, time.Second)
		if _, ferr := Find(asking, d); ferr == nil || apierror.CodeOf(ferr) != "" && !errors.Is(ferr, ErrNoCluster) {
			cancel()
			return nil, err
		}
		cancel()
		wait.Sleep(ctx, pollEvery)
	}
}

// usedError describes a failure to lock dir.
func usedError(d paths.Dirs, dir string, err error) error {
	if !errors.Is(err, statefile.ErrLocked) {
		return refuse(job.ExitPermission, "cannot use directory %s: %w", dir, err)
	}
	what, way := "another local cluster", "LAM_STATE_DIR"
	if dir == d.Runtime {
		way = "LAM_RUNTIME_DIR"
		if c, cerr := readCluster(d); cerr == nil {
			what = fmt.Sprintf("a local cluster of %s (holder pid %d, since %s)",
				usertext.Count(len(c.Nodes), "node", "nodes"), c.HolderPID, c.Created.Format(time.DateTime))
			if len(c.Hosts) > 0 {
				what = fmt.Sprintf("a cluster of %s (since %s)", usertext.Count(len(c.Hosts), "host", "hosts"), c.Created.Format(time.DateTime))
			}
		}
	}
	return refuse(job.ExitConfig, "%s uses %s; end it with `lam halt`, or set %s to another directory", what, dir, way)
}

// clearStale removes what a dead cluster left in the runtime directory. The
// caller holds its lock, so the cluster's holder is dead or about to be: its
// descriptors are closed a moment before the kernel has killed its nodes.
func clearStale(ctx context.Context, d paths.Dirs) (dead *Cluster, err error) {
	c, err := readCluster(d)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if n, alive := anyDaemon(d); alive {
			return nil, refuse(job.ExitConfig, "a lamd (%s) is running in %s; end it first, or set LAM_RUNTIME_DIR to another directory", n, d.Runtime)
		}
		return nil, nil
	case errors.Is(err, statefile.ErrNewer):
		return nil, refuse(job.ExitConfig, "%w, or set LAM_RUNTIME_DIR to another directory", err)
	case err != nil:
		return nil, refuse(job.ExitConfig, "stale runtime directory %s: %w; remove it, or set LAM_RUNTIME_DIR to another one", d.Runtime, err)
	}
	if err := awaitGone(ctx, c, 10*time.Second); err != nil {
		return nil, refuse(job.ExitConfig, "stale runtime directory %s: %w", d.Runtime, err)
	}
	if err := sweep(c); err != nil {
		return nil, refuse(job.ExitConfig, "stale runtime directory %s: %w", d.Runtime, err)
	}
	return c, nil
}

// readCluster reads cluster.json and checks that it refers to this directory.
//
// Expected errors: fs.ErrNotExist; statefile.ErrNewer; one for content that is not ours.
func readCluster(d paths.Dirs) (*Cluster, error) {
	raw, err := statefile.Read(d.ClusterFile(), statefile.Large)
	if err != nil {
		return nil, err
	}
	if err := statefile.Format(Version).Check(d.ClusterFile(), raw); err != nil {
		return nil, err
	}
	var c Cluster
	if err := json.Unmarshal(raw, &c); err != nil {
		return nil, fmt.Errorf("%s: not readable: %w", d.ClusterFile(), err)
	}
	if c.Version != Version {
		return nil, fmt.Errorf("%s: version %d, this program knows %d", d.ClusterFile(), c.Version, Version)
	}
	if c.Runtime != d.Runtime {
		return nil, fmt.Errorf("%s: speaks of %s", d.ClusterFile(), c.Runtime)
	}
	for _, n := range c.Nodes { // they become paths that sweep removes
		if !job.ValidNode(n.Node) {
			return nil, fmt.Errorf("%s: node name %q", d.ClusterFile(), n.Node)
		}
	}
	return &c, nil
}

// writeCluster replaces cluster.json.
func writeCluster(c *Cluster) error { return statefile.ReplaceJSON(c.ClusterFile(), c) }

// sweep removes the runtime files of c, by name; cluster.json goes last, so
// that an interrupted sweep is found and finished. The lock and the state stay.
func sweep(c *Cluster) error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, os.RemoveAll(c.Dirs.Node(n.Node)))
	}
	errs = append(errs, os.RemoveAll(c.Clients())) // of clients that were killed
	half, err := statefile.Unfinished(c.ClusterFile())
	errs = append(errs, err)
	for _, f := range append(half, c.ClusterSocket(), c.HolderLog(), c.ClusterFile()) {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// unclaim removes the lock file, which the caller has locked, and the runtime
// directory if made by a cluster and empty.
func unclaim(d paths.Dirs, made bool) {
	_ = os.Remove(d.ClusterLock())
	if made {
		_ = os.Remove(d.Runtime) // fails when there are other files in it
	}
}

// holderAlive reports whether the exact process that c names still runs.
func holderAlive(c *Cluster) bool {
	fd, ok := openHolder(c)
	if !ok {
		return false
	}
	_ = unix.Close(fd)
	return true
}

// openHolder returns a pidfd of the holder that c names, if it still runs; the
// caller closes it.
func openHolder(c *Cluster) (fd int, ok bool) {
	if id, err := BootID(); c.HolderPID <= 0 || (err == nil && id != c.BootID) {
		return -1, false
	}
	fd, err := kernel.New(nil).PidfdOpen(c.HolderPID)
	if err != nil {
		return -1, false
	}
	// Compared after the open: the pid cannot be reused while the fd is open.
	start, err := startTime(c.HolderPID)
	if err != nil || start != c.HolderStart || kernel.AwaitEnd(fd, 0) {
		_ = unix.Close(fd)
		return -1, false
	}
	return fd, true
}

// awaitGone waits until the holder is gone, and with it, by the end of its pid
// namespace, every process of the cluster.
//
// Expected errors: one that names the pid when the time is over.
func awaitGone(ctx context.Context, c *Cluster, limit time.Duration) error {
	if fd, ok := openHolder(c); ok {
		defer func() { _ = unix.Close(fd) }()
		for deadline := time.Now().Add(limit); !kernel.AwaitEnd(fd, 100*time.Millisecond); {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("holder %d is still there after %v", c.HolderPID, limit)
			}
		}
	}
	// If this process booted the holder, it has to reap it.
	if c.HolderPID > 0 {
		_, _ = unix.Wait4(c.HolderPID, nil, unix.WNOHANG, nil)
	}
	return nil
}

// BootID identifies this run of the kernel (random(4)).
func BootID() (string, error) { return procfs.BootID() }

// startTime returns field 22 of /proc/PID/stat, in clock ticks after boot
// (proc_pid_stat(5)); with the pid it names a process for good.
func startTime(pid int) (uint64, error) {
	st, err := procfs.ReadStat(pid)
	if err != nil {
		return 0, err
	}
	return st.StartTicks, nil
}
