package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/keep"
	"github.com/lampause/lampause/lamd/gate"
)

// NodeMain is `lamd node`: pid 1 of a node of a local cluster. It finishes the
// node's namespaces, runs the daemon, starts it again when it ends, and reaps
// every process that loses its parent. SIGTERM ends daemon and node.
//
// Precondition: started by a holder, with descriptors 3 and 4.
func NodeMain(ctx context.Context, log zerolog.Logger) int {
	rep, err := inherited(fdReport, "report")
	if err != nil {
		log.Error().Err(err).Msg("node-init cannot start")
		return job.ExitUsage
	}
	syscall.CloseOnExec(fdConfig)
	syscall.CloseOnExec(fdReport)
	syscall.CloseOnExec(fdNodeGate)
	n := &nodeInit{log: log, rep: json.NewEncoder(rep)}
	if err := n.setUp(); err != nil {
		n.log.Error().Err(err).Msg("node cannot start")
		n.report(report{Kind: reportError, Text: err.Error()})
		return job.ExitInternal
	}
	daemon := keep.Daemon{
		Args: n.cfg.Daemon, Env: append(os.Environ(), "TMPDIR="+n.cfg.TmpDir), Session: n.cfg.Session, Log: n.log,
		Started: func(pid int, session uint64) { n.report(report{Kind: reportDaemon, PID: pid, Session: session}) },
	}
	daemon.Run(ctx)
	return 0
}

// nodeInit is driven by one goroutine.
type nodeInit struct {
	log zerolog.Logger
	rep *json.Encoder
	cfg nodeConfig
}

func (n *nodeInit) setUp() error {
	// The config arrives when the link is in place; before that there is
	// nothing to do but to learn our pid while /proc is still the host's.
	pid, err := hostPID()
	if err != nil {
		return err
	}
	if err := readConfig(&n.cfg); err != nil {
		return err
	}
	n.log = n.log.With().Str("node", string(n.cfg.Node)).Logger()
	if err := unix.Sethostname([]byte(n.cfg.Node)); err != nil {
		return fmt.Errorf("set hostname: %w", err)
	}
	warn := func(what string, err error) { n.log.Warn().Err(err).Msgf("node without %s", what) }
	if err := privateMounts(n.cfg.State, warn); err != nil {
		return err
	}
	if err := configureNodeNet(n.cfg.Addr, n.cfg.Known); err != nil {
		return err
	}
	shut := openGate(n.cfg.Addr.Addr())
	if err := errors.Join(shut, gate.RecordFailure(n.cfg.Runtime, shut)); err != nil {
		warn("a way to the outside", err)
	}
	if err := os.MkdirAll(n.cfg.TmpDir, 0o700); err != nil {
		return fmt.Errorf("temporary directory: %w", err)
	}
	n.report(report{Kind: reportReady, HostPID: pid})
	return nil
}

// report reports to the holder; if the holder is gone, this process is about to end too.
func (n *nodeInit) report(r report) { _ = n.rep.Encode(r) }
