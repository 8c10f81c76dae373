package engine

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause"
)

// refuseStrays refuses a checkpoint that would miss processes.
func (e *Engine) refuseStrays() error {
	list, err := e.cfg.Processes.Strays()
	if err != nil || len(list) == 0 {
		return err
	}
	no := &pause.Refusal{}
	for _, pid := range list {
		name := "?"
		if st, err := procfs.ReadStat(pid); err == nil {
			name = st.Comm
		}
		no.Obstacles = append(no.Obstacles, fmt.Sprintf("process %d (%s) was left behind by its parent: daemons of ranks are not supported", pid, name))
	}
	return no
}

// endStrays kills strays for a rollback: no epoch contains any, so they were started after it.
func (e *Engine) endStrays() error {
	list, err := e.cfg.Processes.Strays()
	for _, pid := range list {
		if kerr := unix.Kill(pid, unix.SIGKILL); kerr != nil && !errors.Is(kerr, unix.ESRCH) {
			err = errors.Join(err, fmt.Errorf("end process %d: %w", pid, kerr))
		}
	}
	return err
}
