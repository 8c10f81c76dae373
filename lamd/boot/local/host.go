package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/keep"
	"github.com/lampause/lampause/lamd/internal/leftover"
)

// HostConfig describes this machine as a node of a cluster of hosts: the node uses the
// machine's network, names and files, but has its own pid namespace, so that here too
// everything of the node ends with the holder.
type HostConfig struct {
	paths.Dirs
	Lamd     string          `json:"lamd"`
	Identity *trust.Identity `json:"identity"`
	Peers    string          `json:"peers"` // lamd's --peers
	Hosts    []job.NodeID    `json:"hosts"` // all nodes of the cluster
	Spare    bool            `json:"spare,omitempty"`
	Slots    int             `json:"slots,omitempty"`
	Options  []string        `json:"options,omitempty"` // more arguments of lamd run
	Shipped  string          `json:"shipped,omitempty"` // directory that goes with the node: Lamd was copied there for it
	Made     bool            `json:"made"`
	Held     bool            `json:"held,omitempty"` // ends with its starter; what jobs stored there is removed too, except journals of their files

	Join    bool `json:"join,omitempty"`    // the cluster is there already
	Resumes bool `json:"resumes,omitempty"` // set by StartHost: the node was in it, and has its log
}

// logOwner is the file that names the cluster whose log a node has.
func (c *HostConfig) logOwner() string {
	return filepath.Join(c.Dirs.Raft(c.Identity.Node), "cluster")
}

// logOwnerFormat is the version of that file. Version 1 is the bare name.
const logOwnerFormat statefile.Format = 1

// member returns the node name under which this host has a log of the cluster, "" for none.
func (c *HostConfig) member() (job.NodeID, error) {
	owners, err := filepath.Glob(filepath.Join(c.State, "*", "raft", filepath.Base(c.logOwner())))
	for _, o := range owners {
		cluster, rerr := os.ReadFile(o)
		if rerr == nil {
			rerr = logOwnerFormat.Check(o, cluster)
		}
		if rerr == nil && string(cluster) == c.Identity.Cluster {
			return job.NodeID(filepath.Base(filepath.Dir(filepath.Dir(o)))), nil
		}
		err = errors.Join(err, rerr)
	}
	return "", err
}

// freshLog makes room for a new log.
func (c *HostConfig) freshLog() error {
	if err := forgetLogs(c.State); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Dir(c.logOwner()), 0o700); err != nil {
		return err
	}
	return statefile.Replace(c.logOwner(), []byte(c.Identity.Cluster))
}

// Host is a node that was started and may still be taken back.
type Host struct {
	holder  *holderProcess
	cluster *Cluster
}

// StartHost starts the node that is this machine, and returns when its daemon is being
// started. Until Keep is called, the node ends with the caller and leaves nothing behind.
//
// Expected errors: *apierror.Error, as for Boot.
func StartHost(ctx context.Context, c HostConfig) (*Host, error) {
	if err := c.Dirs.CheckSockets(c.Identity.Node); err != nil {
		return nil, refuse(job.ExitConfig, "%w", err)
	}
	l, err := claim(ctx, c.Dirs)
	if err != nil {
		return nil, err
	}
	defer l.close()
	if err := openTo(c); err != nil {
		l.undo(c.Dirs)
		return nil, refuse(job.ExitPermission, "cannot use directory: %w", err)
	}
	attr := &syscall.SysProcAttr{Setsid: true, Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS}
	if os.Geteuid() != 0 {
		attr = namespaces()
		attr.Cloneflags = unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNS
	}
	c.Made = l.made
	if c.Join {
		was, err := c.member()
		if err == nil && was != "" && was != c.Identity.Node { // its log must not be replaced by a new one
			err = fmt.Errorf("this host is %s in the cluster: name it so", was)
		}
		if err != nil {
			l.undo(c.Dirs)
			return nil, refuse(job.ExitConfig, "%w", err)
		}
		c.Resumes = was != ""
	}
	undo := func() {
		_ = os.RemoveAll(c.Dirs.Node(c.Identity.Node))
		undoRuntime(c.Dirs, l)
		if !c.Resumes {
			_, _ = releaseState(c.Dirs, false, false)
		}
	}
	h, err := startHolder(ctx, l, holderStart{
		lamd: c.Lamd, command: "host", log: c.Dirs.NodeLog(c.Identity.Node), attr: attr, config: c,
	})
	if err != nil {
		undo()
		return nil, err
	}
	if err := h.awaitReady(ctx); err != nil {
		h.kill()
		undo()
		return nil, err
	}
	cluster, err := readCluster(c.Dirs)
	if err != nil {
		_ = h.config.Close()
		h.wait(haltLimit)
		return nil, refuse(job.ExitInternal, "%w", err)
	}
	return &Host{h, cluster}, nil
}

// Boot returns the boot as which the node was started.
func (h *Host) Boot() job.Boot { return h.cluster.Nodes[0].Boot }

// Node returns its name.
func (h *Host) Node() job.NodeID { return h.cluster.Nodes[0].Node }

// Ended reports whether the node is over, whoever ended it.
func (h *Host) Ended() bool { return !holderAlive(h.cluster) }

// Nodes lists the nodes of the cluster as the daemon here sees them.
//
// Expected errors: *apierror.Error with job.ExitInternal when the daemon does not come
// up; any other while it is still starting.
func (h *Host) Nodes(ctx context.Context) ([]control.Node, error) {
	list, err := askNodes(ctx, h.cluster, h.cluster.Nodes[0].Node)
	if err != nil {
		return nil, fmt.Errorf("%w%s", err, tail(h.holder.log))
	}
	return list, nil
}

// throughMode lets other users traverse a directory to reach their files, but not list it.
const throughMode = 0o711

// openTo makes the node's runtime directory. Daemons of root serve every user.
func openTo(c HostConfig) error {
	unix.Umask(0o022) // whatever the launcher has set
	if err := os.MkdirAll(c.Dirs.Node(c.Identity.Node), throughMode); err != nil || os.Geteuid() != 0 {
		return err
	}
	return errors.Join(os.Chmod(c.Runtime, 0o755), os.Chmod(c.State, throughMode)) // clients look for sockets in the first
}

// Keep lets the node live on without this process.
func (h *Host) Keep() error {
	return errors.Join(json.NewEncoder(h.holder.config).Encode(kept{true}), h.holder.config.Close())
}

// Undo ends the node and returns when nothing of it is left.
func (h *Host) Undo() {
	_ = h.holder.config.Close()
	h.holder.wait(haltLimit)
}

// Kill ends the node without a word to the others, as a crash would, and then removes its files.
//
// Expected errors: those of Halt.
func (h *Host) Kill(ctx context.Context) error {
	_ = h.holder.cmd.Process.Kill() // before its input ends, which would halt it in order
	h.holder.kill()
	_, err := Halt(ctx, h.cluster.Dirs, true)
	return err
}

// kept is what the holder is told once the cluster is up.
type kept struct {
	Keep bool `json:"keep"`
}

// HostMain is `lamd host`: pid 1 of the node that a real host is. It runs the daemon
// until the cluster is halted, ends what is left of the node, and removes its files.
//
// Precondition: started by StartHost, with descriptors 3 to 6.
func HostMain(ctx context.Context, log zerolog.Logger) int {
	rep, err := inherited(fdReport, "report")
	if err != nil {
		log.Error().Err(err).Msg("host cannot start")
		return job.ExitUsage
	}
	for fd := fdConfig; fd <= fdLocks+1; fd++ {
		syscall.CloseOnExec(fd)
	}
	h := &host{log: log, locks: []*os.File{os.NewFile(fdLocks, "runtime lock"), os.NewFile(fdLocks+1, "state lock")}}
	in, err := h.setUp()
	if err != nil {
		log.Error().Err(err).Msg("host cannot start")
		_ = json.NewEncoder(rep).Encode(report{Kind: reportError, Text: err.Error(), Exit: job.ExitInternal})
		return job.ExitInternal
	}
	err = json.NewEncoder(rep).Encode(report{Kind: reportReady, HostPID: h.cluster.HolderPID})
	_ = rep.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err != nil {
		cancel() // no process is left that could call Keep
	}
	go func() {
		var k kept
		if err := in.Decode(&k); err != nil || !k.Keep {
			log.Warn().AnErr("status", err).Msg("the cluster did not come to be")
			cancel()
		}
	}()
	signal.Notify(make(chan os.Signal, 1), unix.SIGTERM, unix.SIGINT) // they end the daemon, not this process
	status := h.daemon().Run(ctx)
	if err := h.end(status, ctx.Err() == nil); err != nil {
		log.Error().Err(err).Msg("something of the node may be left")
		return job.ExitInternal
	}
	return 0
}

// host is the holder of a node that is a machine.
type host struct {
	log     zerolog.Logger
	cfg     HostConfig
	cluster Cluster
	locks   []*os.File
}

// setUp prepares the node and describes it. What the booting command says later comes
// from the decoder that it returns.
func (h *host) setUp() (*json.Decoder, error) {
	if os.Getpid() != 1 {
		return nil, errors.New("not pid 1 of its own pid namespace")
	}
	in, err := inherited(fdConfig, "config")
	if err != nil {
		return nil, err
	}
	orders := json.NewDecoder(in)
	if err := orders.Decode(&h.cfg); err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if err := h.describe(); err != nil {
		return nil, err
	}
	node := h.cfg.Identity.Node
	h.log = h.log.With().Str("node", string(node)).Logger()
	if !h.cfg.Resumes {
		if err := h.cfg.freshLog(); err != nil {
			return nil, err
		}
	}
	if err := os.RemoveAll(h.tmp()); err != nil {
		return nil, err
	}
	for _, dir := range []string{h.cfg.Pods(node), h.tmp()} {
		if err := os.MkdirAll(dir, throughMode); err != nil {
			return nil, err
		}
	}
	if err := h.cfg.Identity.Save(h.identity()); err != nil {
		return nil, err
	}
	if err := h.spareFromCleaning(); err != nil {
		return nil, err
	}
	return orders, sandbox.OwnProc()
}

// spareFromCleaning locks the node's directories. Where they are beneath /tmp or /var/tmp,
// a job that runs for weeks would lose them otherwise: systemd-tmpfiles(8) removes what is
// old, except directories with a lock (tmpfiles.d(5)).
func (h *host) spareFromCleaning() error {
	for _, dir := range []string{h.cfg.Runtime, h.cfg.State, h.cfg.Shipped} {
		if dir == "" {
			continue
		}
		f, err := os.Open(dir)
		if err != nil {
			return err
		}
		h.locks = append(h.locks, f)
		if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); err != nil {
			h.log.Warn().Err(err).Str("dir", dir).Msg("directory may be cleaned away")
		}
	}
	return nil
}

// describe writes cluster.json, by which a dead holder's files are found.
func (h *host) describe() error {
	c, err := heldHere(h.cfg.Dirs, h.cfg.Made)
	if err != nil {
		return err
	}
	node := Node{Node: h.cfg.Identity.Node, Addr: h.cfg.Identity.Addr, Role: roleCompute, State: NodeUp, Session: 1, InitPID: c.HolderPID}
	if h.cfg.Spare {
		node.Role = roleSpare
	}
	if err := os.MkdirAll(h.cfg.NodeState(node.Node), throughMode); err != nil {
		return err
	}
	if node.Boot, err = nextBoot(h.cfg.NodeState(node.Node)); err != nil {
		return err
	}
	c.UID, c.Nodes, c.Hosts, c.ID = os.Getuid(), []Node{node}, h.cfg.Hosts, h.cfg.Identity.Cluster
	h.cluster = c
	return writeCluster(&h.cluster)
}

// tmp is $TMPDIR of the node: on a disk, as programs may put large files there.
func (h *host) tmp() string { return filepath.Join(h.cfg.NodeState(h.cfg.Identity.Node), "tmp") }

func (h *host) identity() string {
	return filepath.Join(h.cfg.Dirs.Node(h.cfg.Identity.Node), "identity")
}

func (h *host) daemon() *keep.Daemon {
	n := h.cluster.Nodes[0]
	args := append([]string{
		keep.Self, "run", "--node", string(n.Node), "--addr", n.Addr.String(), "--identity", h.identity(),
		"--runtime-dir", h.cfg.Dirs.Node(n.Node), "--state-dir", h.cfg.NodeState(n.Node), "--tmp-dir", h.tmp(),
		"--peers", h.cfg.Peers, "--boot", strconv.FormatUint(uint64(n.Boot), 10), "--slots", strconv.Itoa(h.cfg.Slots),
	}, h.cfg.Options...)
	if h.cfg.Spare {
		args = append(args, "--spare")
	}
	if h.cfg.Join {
		args = append(args, "--join")
	}
	return &keep.Daemon{Args: args, Env: append(os.Environ(), "TMPDIR="+h.tmp()), Session: 1, Log: h.log}
}

// end kills what is left of the node, which is all that this process sees, and removes its
// files. What the node needs in order to return stays, unless the last status of its daemon
// says that it is no member any more: the host may be about to reboot. If the node never
// came up, what was there before stays.
func (h *host) end(status int, was bool) error {
	if err := unix.Kill(-1, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("end the node's processes: %w", err)
	}
	for deadline := time.Now().Add(haltLimit / 2); time.Now().Before(deadline); {
		pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil)
		if errors.Is(err, unix.ECHILD) {
			break
		}
		if pid == 0 {
			time.Sleep(time.Millisecond) // all other processes end when this one does
		}
	}
	errs := []error{os.RemoveAll(h.tmp()), sweep(&h.cluster)}
	unclaim(h.cfg.Dirs, h.cfg.Made)
	for _, l := range h.locks {
		errs = append(errs, l.Close())
	}
	if h.cfg.Shipped != "" {
		errs = append(errs, os.RemoveAll(h.cfg.Shipped))
	}
	all := status&keep.Partly == 0
	status &^= keep.Partly
	halted := status == keep.Over || status == keep.OverPurge
	if halted && all { // else it can still admit hosts to what is left of the cluster
		errs = append(errs, ForgetAuthority(&h.cluster))
	}
	out := halted || status == keep.Left
	if out {
		errs = append(errs, forgetLogs(h.cfg.State))
	}
	if status == keep.Left {
		errs = append(errs, leftover.Leave(h.cfg.State))
	}
	if out || h.cfg.Held || !was && !h.cfg.Resumes {
		purge := status == keep.OverPurge
		_, err := releaseState(h.cfg.Dirs, purge || h.cfg.Held, purge)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
