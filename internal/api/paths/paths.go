// Package paths knows where lampause keeps things: the one place that turns
// the environment into directories, and directories into the names of
// sockets, logs and state. It opens no files but those of EnsurePrivate.
//
// Runtime directory (sockets, logs, gone after `lam halt`):
//
//	RUNTIME/cluster.json        what a local cluster consists of
//	RUNTIME/cluster.sock        control socket of its holder
//	RUNTIME/cluster.lock        flock'ed by the living holder
//	RUNTIME/holder.log
//	RUNTIME/clients/JOB.pos     how much of a job's output mpirun has printed
//	RUNTIME/NODE/lamd.sock      control socket of the node's lamd
//	RUNTIME/NODE/lamd.log
//	RUNTIME/NODE/tmp            $TMPDIR of the node's daemons
//	RUNTIME/NODE/pods/JOB.POD/  spec.json pod.sock pod.log exits.json
//
// State directory (images and the replicated log, outlives a boot):
//
//	STATE/authority-CLUSTER.json    where a cluster of hosts was booted
//	STATE/NODE/raft/
//	STATE/NODE/jobs/JOB/EPOCH/podN/
//	STATE/NODE/jobs/JOB.files
package paths

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// MaxSocketPath is the longest path a unix socket can be bound to, in bytes:
// sun_path holds 108 with the final zero (unix(7)).
const MaxSocketPath = 107

// Dirs are the two roots of one cluster or node. Both are absolute and clean.
// The zero value is not usable; call Resolve.
type Dirs struct {
	Runtime string `json:"runtime_dir"`
	State   string `json:"state_dir"`
}

// Env are the inputs of Resolve, so that tests need not touch the process.
type Env struct {
	Get  func(key string) string // os.Getenv
	UID  int                     // effective uid
	Temp string                  // directory for temporary files, os.TempDir()
}

// OSEnv is the environment of this process.
func OSEnv() Env { return Env{Get: os.Getenv, UID: os.Geteuid(), Temp: os.TempDir()} }

// Host returns the directories that a host uses for a cluster of several. They do not
// depend on the session: what is beneath $XDG_RUNTIME_DIR is removed with a user's last session, and
// launchers set no such variable.
//
// Expected errors: those of Resolve.
func Host(env Env) (Dirs, error) {
	return Resolve(Env{UID: env.UID, Temp: "/tmp", Get: func(key string) string {
		if key == "XDG_RUNTIME_DIR" {
			return ""
		}
		return env.Get(key)
	}})
}

// HostField in the name of a host's state directory stands for the name of that host.
const HostField = "{host}"

// BatchName returns the name of the directories of a batch job's cluster. It is hidden, as they may be in the job's
// $TMPDIR, of which scripts copy or remove all files.
func BatchName(uid int, job string) string { return fmt.Sprintf(".lam-%d-%s", uid, job) }

// OwnRoot returns the runtime or state directory of a user above path, if lampause has chosen its name, and else "".
func OwnRoot(path string, uid int) string {
	for dir := path; filepath.IsAbs(dir) && dir != "/"; dir = filepath.Dir(dir) {
		if strings.HasPrefix(strings.TrimPrefix(filepath.Base(dir), ".")+"-", fmt.Sprintf("lam-%d-", uid)) {
			return dir
		}
	}
	return ""
}

// usedBy reports whether there is a cluster in d that user uid may speak to. Anybody can
// make a directory beneath /tmp.
func (d Dirs) usedBy(uid int) bool {
	owner, err := control.Owner(d.Runtime)
	if err != nil || owner != uid && owner != 0 && uid != 0 {
		return false
	}
	_, err = os.Lstat(d.ClusterFile())
	return err == nil
}

// Find is Resolve for clients that look for a cluster: without one in the default runtime
// directory, it may be where Host says, or be one of root. Users name that of a batch job without its dot.
//
// Expected errors: those of Resolve.
func Find(env Env) (Dirs, error) {
	d, err := Resolve(env)
	if err != nil || d.usedBy(env.UID) {
		return d, err
	}
	parent, name := filepath.Split(d.Runtime)
	if batch := (Dirs{Runtime: parent + "." + name, State: d.State}); strings.HasPrefix("."+name, BatchName(env.UID, "")) && batch.usedBy(env.UID) {
		return batch, nil
	}
	if h, err := Host(env); err == nil && h.usedBy(env.UID) {
		return h, nil
	}
	if root := (Dirs{Runtime: rootRuntime, State: rootState}); env.Get("LAM_RUNTIME_DIR") == "" && root.usedBy(env.UID) {
		return root, nil
	}
	return d, nil
}

// Where daemons of root are, which serve every user.
const (
	rootRuntime = "/run/lam"
	rootState   = "/var/lib/lam"
)

// Resolve applies the defaults of docs/cli.md. Runtime is $LAM_RUNTIME_DIR,
// else $XDG_RUNTIME_DIR/lam, else /run/lam for root and TEMP/lam-UID for
// others. State is $LAM_STATE_DIR, else /var/lib/lam for root,
// $XDG_STATE_HOME/lam or ~/.local/state/lam for others, else RUNTIME/state.
// Nothing is created.
//
// Expected errors: a variable that holds a relative path.
func Resolve(env Env) (Dirs, error) {
	var d Dirs
	switch {
	case env.Get("LAM_RUNTIME_DIR") != "":
		d.Runtime = env.Get("LAM_RUNTIME_DIR")
	case env.Get("XDG_RUNTIME_DIR") != "":
		d.Runtime = filepath.Join(env.Get("XDG_RUNTIME_DIR"), "lam")
	case env.UID == 0:
		d.Runtime = rootRuntime
	default:
		d.Runtime = filepath.Join(env.Temp, "lam-"+strconv.Itoa(env.UID))
	}
	if !filepath.IsAbs(d.Runtime) {
		return Dirs{}, fmt.Errorf("runtime directory %q: not an absolute path (set LAM_RUNTIME_DIR)", d.Runtime)
	}
	d.Runtime = filepath.Clean(d.Runtime)
	switch {
	case env.Get("LAM_STATE_DIR") != "":
		d.State = env.Get("LAM_STATE_DIR")
	case env.UID == 0:
		d.State = rootState
	case env.Get("XDG_STATE_HOME") != "":
		d.State = filepath.Join(env.Get("XDG_STATE_HOME"), "lam")
	case env.Get("HOME") != "":
		d.State = filepath.Join(env.Get("HOME"), ".local/state/lam")
	default:
		d.State = filepath.Join(d.Runtime, "state")
	}
	if !filepath.IsAbs(d.State) {
		return Dirs{}, fmt.Errorf("state directory %q: not an absolute path (set LAM_STATE_DIR)", d.State)
	}
	d.State = filepath.Clean(d.State)
	return d, nil
}

// Local returns d with the state directory that a local cluster uses. Unless
// LAM_STATE_DIR names one, clusters with different runtime directories get
// different state directories, STATE/local-HASH, so that any number of them
// can run side by side. They are kept on disk, not beneath the runtime
// directory, because that is often a file system in memory.
func (d Dirs) Local(env Env) Dirs {
	if env.Get("LAM_STATE_DIR") != "" {
		return d
	}
	sum := sha256.Sum256([]byte(d.Runtime))
	d.State = filepath.Join(d.State, "local-"+hex.EncodeToString(sum[:4]))
	return d
}

// ClusterFile describes a local cluster (local.Cluster, JSON).
func (d Dirs) ClusterFile() string { return filepath.Join(d.Runtime, "cluster.json") }

// ClusterSocket is the control socket of a local cluster's holder.
func (d Dirs) ClusterSocket() string { return filepath.Join(d.Runtime, "cluster.sock") }

// ClusterLock is locked (flock(2)) for as long as the holder lives.
func (d Dirs) ClusterLock() string { return filepath.Join(d.Runtime, "cluster.lock") }

// HolderLog is the log of a local cluster's holder.
func (d Dirs) HolderLog() string { return filepath.Join(d.Runtime, "holder.log") }

// Clients is the directory of the files of mpirun.
func (d Dirs) Clients() string { return filepath.Join(d.Runtime, "clients") }

// Printed is the directory in which mpirun records what it has printed of jobs that may resume.
func (d Dirs) Printed() string { return filepath.Join(d.State, "printed.lam") }

// Node is the runtime directory of a node.
func (d Dirs) Node(n job.NodeID) string { return filepath.Join(d.Runtime, string(n)) }

// NodeSocket is the control socket of the node's lamd.
func (d Dirs) NodeSocket(n job.NodeID) string { return filepath.Join(d.Node(n), control.Socket) }

// NodeLog is where the node's lamd writes.
func (d Dirs) NodeLog(n job.NodeID) string { return filepath.Join(d.Node(n), "lamd.log") }

// NodeTmp is $TMPDIR of the node's daemons; pods get their own beneath it.
func (d Dirs) NodeTmp(n job.NodeID) string { return filepath.Join(d.Node(n), "tmp") }

// Pods is the directory that holds one directory per pod on this node.
func (d Dirs) Pods(n job.NodeID) string { return filepath.Join(d.Node(n), "pods") }

// Pod is the runtime directory of a pod on a node.
func (d Dirs) Pod(n job.NodeID, id job.PodID) string { return filepath.Join(d.Pods(n), id.String()) }

// PodSocket is the control socket of a pod's supervisor.
func (d Dirs) PodSocket(n job.NodeID, id job.PodID) string {
	return filepath.Join(d.Pod(n, id), podapi.Socket)
}

// NodeState is the state directory of a node.
func (d Dirs) NodeState(n job.NodeID) string { return filepath.Join(d.State, string(n)) }

// Raft is the directory of the node's replica of the log.
func (d Dirs) Raft(n job.NodeID) string { return filepath.Join(d.NodeState(n), "raft") }

// Authority is what can admit hosts to a cluster, on the machine that booted it.
func (d Dirs) Authority(cluster string) string {
	return filepath.Join(d.State, "authority-"+cluster+".json")
}

// Nodes lists the nodes that have a lamd socket beneath Runtime, in the order
// of their names. The sockets may be dead.
func (d Dirs) Nodes() []job.NodeID {
	all, err := os.ReadDir(d.Runtime)
	if err != nil {
		return nil
	}
	var nodes []job.NodeID
	for _, e := range all { // root's directories of nodes can be traversed, but not listed
		if _, err := os.Lstat(d.NodeSocket(job.NodeID(e.Name()))); err == nil {
			nodes = append(nodes, job.NodeID(e.Name()))
		}
	}
	return nodes
}

// Client returns a client of the daemons in Runtime, whichever they are at the time of a call.
func (d Dirs) Client() *control.Client {
	return control.NewClient(func() (all []string) {
		for _, n := range d.Nodes() {
			all = append(all, d.NodeSocket(n))
		}
		return all
	}, d.Runtime)
}

// CheckSockets reports whether the sockets of the given nodes and their pods
// fit into MaxSocketPath.
//
// Expected errors: one that says by how much Runtime is too long and what to
// set.
func (d Dirs) CheckSockets(nodes ...job.NodeID) error {
	worst, longest := d.ClusterSocket(), job.PodID{Job: 99999999, Pod: 9999} // the largest ID to leave room for
	for _, n := range nodes {
		if p := d.PodSocket(n, longest); len(p) > len(worst) {
			worst = p
		}
	}
	if over := len(worst) - MaxSocketPath; over > 0 {
		return fmt.Errorf("runtime directory %s: %d bytes too long for unix sockets (%d at most); set LAM_RUNTIME_DIR to a shorter one",
			d.Runtime, over, len(d.Runtime)-over)
	}
	return nil
}

// EnsurePrivate makes dir and its parents, dir itself with mode 0700, and
// refuses one that others could have prepared or can write to.
//
// Expected errors: a directory of another owner, a symbolic link, a directory
// writable by others, and those of os.MkdirAll.
func EnsurePrivate(dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err == nil {
		return nil
	} else if !os.IsExist(err) {
		return err
	}
	switch owner, err := control.Owner(dir); {
	case err != nil:
		return err
	case owner != os.Geteuid():
		return fmt.Errorf("%s: belongs to uid %d, not to you (uid %d)", dir, owner, os.Geteuid())
	}
	return nil
}
