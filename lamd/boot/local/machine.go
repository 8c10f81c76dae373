package local

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/keep"
)

// Deadlines of a node's power switch.
const (
	powerOnLimit  = 30 * time.Second
	shutDownLimit = keep.StopGrace + 2*time.Second
)

// machine is the hardware of one node: its power switch and its cable.
// powerOn, powerOff and shutDown are called with holder.op held, or before the
// holder serves.
type machine struct {
	h     *holder
	index int
	id    job.NodeID

	init *exec.Cmd     // nil without power
	gone chan struct{} // closed when init has been reaped

	network atomic.Pointer[os.File] // of init, from when it is ready until it has been reaped
}

// powerOn boots the node anew: next boot number, nothing left of the previous
// one but its state directory. It returns when the node-init has finished its
// namespaces; the daemon is starting then.
func (m *machine) powerOn(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, powerOnLimit)
	defer cancel()
	boot, err := m.prepare()
	if err != nil {
		return fmt.Errorf("node %s: %w", m.id, err)
	}
	reports, cfg, err := m.start(ctx)
	if err != nil {
		return fmt.Errorf("node %s: %w", m.id, err)
	}
	if err := m.connect(ctx, boot, cfg, reports); err != nil {
		_ = reports.Close()
		return errors.Join(fmt.Errorf("node %s: %w", m.id, err), m.powerOff())
	}
	return nil
}

// prepare makes the node's directories and certificate, and takes the next boot number.
func (m *machine) prepare() (job.Boot, error) {
	d := m.h.cfg.Dirs
	for _, dir := range []string{d.Pods(m.id), d.NodeTmp(m.id)} {
		if err := os.RemoveAll(dir); err != nil {
			return 0, err
		}
	}
	for _, dir := range []string{d.Node(m.id), d.Pods(m.id), d.NodeTmp(m.id), d.NodeState(m.id)} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return 0, err
		}
	}
	if err := os.Remove(d.NodeSocket(m.id)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, err
	}
	id, err := m.h.authority.Admit(m.id, address(m.h.cfg.Subnet, m.index))
	if err == nil {
		err = id.Save(m.identityPath())
	}
	if err != nil {
		return 0, err
	}
	return nextBoot(d.NodeState(m.id))
}

func (m *machine) identityPath() string { return filepath.Join(m.h.cfg.Dirs.Node(m.id), "identity") }

// start starts the node-init, which waits for its configuration.
func (m *machine) start(ctx context.Context) (reports, cfg *os.File, err error) {
	log, err := os.OpenFile(m.h.cfg.NodeLog(m.id), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = log.Close() }()
	// The node outlives this call: only its power switch ends it.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), ownProgram(), "node")
	cmd.Args[0] = "lamd"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid:     true,
		Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
	}
	server := unmapped.Inherited()
	defer server.Close()
	if cfg, reports, err = startChild(cmd, log, server, m.h.gate); err != nil {
		return nil, nil, fmt.Errorf("start node-init: %w", err)
	}
	gone := make(chan struct{})
	m.init, m.gone = cmd, gone
	go m.watch(cmd, gone)
	return reports, cfg, nil
}

// ownProgram is the path of this program, from which a node-init gets its name. When
// the file has been replaced, the magic link has to do.
func ownProgram() string {
	const link = "/proc/self/exe"
	exe, err := os.Readlink(link)
	if err != nil {
		return link
	}
	named, err1 := os.Stat(exe)
	running, err2 := os.Stat(link)
	if err1 != nil || err2 != nil || !os.SameFile(named, running) {
		return link
	}
	return exe
}

// watch reaps the node-init and takes its link away, because the next boot reuses its
// hardware address; the kernel would do so some time later. It ends with the node.
func (m *machine) watch(cmd *exec.Cmd, gone chan struct{}) {
	err := cmd.Wait()
	m.h.log.Info().Str("node", string(m.id)).AnErr("status", err).Msg("node without power")
	if network := m.network.Swap(nil); network != nil {
		if err := errors.Join(removeLinks(network), network.Close()); err != nil {
			m.h.log.Warn().Err(err).Str("node", string(m.id)).Msg("link of the node may be left")
		}
	}
	m.h.update(m.index, func(n *Node) { // a node that is seen down can be revived: both change at once
		n.State, n.InitPID, n.DaemonPID = NodeDown, 0, 0
		close(gone)
	})
	if err := m.h.saveCluster(); err != nil {
		m.h.log.Warn().Err(err).Str("node", string(m.id)).Msg("describe cluster")
	}
}

// connect plugs the cable in, hands over the configuration and waits until the
// node-init is ready. cfg is closed; reports is owned by a reader afterwards.
func (m *machine) connect(ctx context.Context, boot job.Boot, cfg, reports *os.File) error {
	defer func() { _ = cfg.Close() }()
	if err := addNodeLink(m.index, m.init.Process.Pid, m.h.cfg.MTU); err != nil {
		return err
	}
	n := m.h.snapshot().Nodes[m.index]
	err := json.NewEncoder(cfg).Encode(nodeConfig{
		Node:    m.id,
		Runtime: m.h.cfg.Dirs.Node(m.id),
		Addr:    netip.PrefixFrom(n.Addr, m.h.cfg.Subnet.Bits()),
		Known:   known(m.h.cfg.Subnet, len(m.h.machines)),
		Daemon:  m.daemonArgs(n, boot),
		TmpDir:  m.h.cfg.NodeTmp(m.id),
		State:   m.h.cfg.NodeState(m.id),
		Session: 1,
	})
	if err != nil {
		return fmt.Errorf("configure node-init: %w", err)
	}
	_ = cfg.Close()
	if deadline, ok := ctx.Deadline(); ok {
		_ = reports.SetReadDeadline(deadline)
	}
	lines := bufio.NewScanner(reports)
	if !lines.Scan() {
		return fmt.Errorf("node-init said nothing (see %s): %w", m.h.cfg.NodeLog(m.id), errors.Join(lines.Err(), errEnded))
	}
	var r report
	if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
		return fmt.Errorf("node-init: %w", err)
	}
	if r.Kind != reportReady {
		return errors.New(r.Text)
	}
	_ = reports.SetReadDeadline(time.Time{})
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", r.HostPID))
	if err != nil {
		return fmt.Errorf("node-init: %w", err)
	}
	m.network.Store(network)
	m.h.update(m.index, func(n *Node) {
		n.State, n.Boot, n.InitPID = NodeUp, boot, r.HostPID
	})
	go m.follow(lines, reports, r.HostPID)
	return nil
}

// errEnded is the cause when a report pipe closes without a report.
var errEnded = errors.New("ended early")

// follow notes every start of the node's daemon. It ends with the node.
func (m *machine) follow(lines *bufio.Scanner, reports *os.File, initPID int) {
	defer func() { _ = reports.Close() }()
	for lines.Scan() {
		var r report
		if json.Unmarshal(lines.Bytes(), &r) != nil || r.Kind != reportDaemon {
			continue
		}
		pid, _ := procfs.Find([]int{initPID}, r.PID) // on the host; 0 if it has ended
		m.h.update(m.index, func(n *Node) {
			if n.InitPID == initPID {
				n.Session, n.DaemonPID = r.Session, pid
			}
		})
		if err := m.h.saveCluster(); err != nil {
			m.h.log.Warn().Err(err).Msg("describe cluster")
		}
	}
}

// daemonArgs is the command line of the node's lamd, except for --session.
func (m *machine) daemonArgs(n Node, boot job.Boot) []string {
	c := m.h.cfg
	args := append([]string{}, c.Daemon...)
	args = append(args,
		"--node", string(m.id),
		"--addr", n.Addr.String(),
		"--runtime-dir", c.Dirs.Node(m.id),
		"--state-dir", c.NodeState(m.id),
		"--peers", m.h.peers(),
		"--identity", m.identityPath(), "--local",
		"--boot", strconv.FormatUint(uint64(boot), 10),
		"--slots", strconv.Itoa(c.Slots))
	if n.Role == roleSpare {
		args = append(args, "--spare")
	}
	return args
}

// alive reports whether the node has power.
func (m *machine) alive() bool { return m.gone != nil && !wait.Closed(m.gone) }

// powerOff pulls the cable, then kills every process of the node: the kernel
// does so when pid 1 of its pid namespace dies. Without power it does nothing.
//
// Expected errors: a node that does not die within powerOnLimit.
func (m *machine) powerOff() error {
	if !m.alive() {
		return nil
	}
	network, linkErr := m.openNetwork()
	m.h.update(m.index, func(n *Node) { n.OffAt = time.Now() })
	if network != nil { // nothing that the processes send when they die, no FIN and no RST, leaves the node
		defer network.Close() //nolint:errcheck // read only
		linkErr = atLink(network, nodeLinkName, (*netlink.Handle).LinkSetDown)
	}
	if err := m.init.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return errors.Join(linkErr, fmt.Errorf("kill node-init: %w", err))
	}
	select {
	case <-m.gone:
	case <-time.After(powerOnLimit):
		return errors.Join(linkErr, fmt.Errorf("processes are still there after %v", powerOnLimit))
	}
	if network != nil { // orphaned sockets would hold memory and the namespace for minutes
		if _, err := kernel.New(nil).TCPDestroyAll(int(network.Fd())); err != nil { //nolint:gosec // a descriptor
			m.h.log.Warn().Err(err).Str("node", string(m.id)).Msg("connections of the node may live on for a while")
		}
	}
	// Remove what a host's /run would lose as well. Logs stay, for reading.
	_ = os.Remove(m.h.cfg.NodeSocket(m.id))
	return linkErr
}

// openNetwork opens the node's network namespace; nil before the node is ready, when nothing uses it, or after its end.
func (m *machine) openNetwork() (*os.File, error) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", m.h.snapshot().Nodes[m.index].InitPID))
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return f, err
}

// shutDown asks the node to end and turns the power off when it does not.
func (m *machine) shutDown() {
	if !m.alive() {
		return
	}
	if err := m.init.Process.Signal(unix.SIGTERM); err == nil {
		select {
		case <-m.gone:
		case <-time.After(shutDownLimit):
		}
	}
	if err := m.powerOff(); err != nil {
		m.h.log.Warn().Err(err).Str("node", string(m.id)).Msg("power off")
	}
}

// bootFile is where the boot number of a node survives the cluster, in its state
// directory: its gossip name NODE#BOOT must never come back.
const bootFile = "boot"

func bootOf(stateDir string) statefile.Boot { return statefile.Boot(filepath.Join(stateDir, bootFile)) }

func nextBoot(stateDir string) (job.Boot, error) {
	last, err := bootOf(stateDir).Last()
	if err != nil {
		return 0, err
	}
	return bootOf(stateDir).AtLeast(last + 1)
}
