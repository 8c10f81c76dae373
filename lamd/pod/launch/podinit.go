package launch

import (
	"context"
	"fmt"
	"os"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/internal/remote"
	"github.com/lampause/lampause/journal/witness"
)

// initSock is the number under which pod-init inherits its socket, and
// initConfFD that of the memory file with its initConf.
const (
	initSock   = pid1.Socket
	initConfFD = initSock + 1
)

// initConf is what pod-init needs to know.
type initConf struct {
	Hostname string `json:"hostname"`
	TmpDir   string `json:"tmp_dir"` // becomes podTmp; empty for none
	// Hosts are the pods of the job. A launcher of its own reaches them by Program
	// (package remote), which is empty for other jobs.
	Hosts   []remote.Host `json:"hosts"`
	Program string        `json:"program,omitempty"`
}

// RunInit is `lamd podinit`: pid 1 of a pod. It completes the namespaces, starts
// processes as the supervisor asks, reaps everything, and returns when the supervisor
// is gone; the kernel then kills all that is left in the pid namespace
// (pid_namespaces(7)).
func RunInit(ctx context.Context, log zerolog.Logger) error {
	var files witness.Witness
	if err := pid1.Serve(ctx, initSock, completePod, files.Handle, files.Reap); err != nil {
		return fmt.Errorf("podinit: %w", err)
	}
	log.Info().Msg("supervisor is gone; the pod ends")
	return nil
}

// completePod reads and applies the configuration that pod-init inherited.
func completePod() error {
	conf := os.NewFile(initConfFD, "conf")
	var c initConf
	if err := pid1.ReadMemoryFile(conf, &c); err != nil {
		return fmt.Errorf("read configuration: %w", err)
	}
	if err := conf.Close(); err != nil {
		return err
	}
	return completeNamespaces(c)
}
