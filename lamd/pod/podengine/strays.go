package podengine

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause"
)

// strays returns the orphans of a pod whose ranks have all ended. While a rank runs, they are part of its checkpoints.
func (e *Engine) strays() ([]int, error) {
	if slices.ContainsFunc(e.cfg.Ranks(), func(r Rank) bool { return r.PID != 0 && !procfs.Ending(r.PID) }) {
		return nil, nil
	}
	return e.cfg.Processes.Strays()
}

// refuseStrays refuses a checkpoint that would miss processes.
func (e *Engine) refuseStrays() error {
	list, err := e.strays()
	if err != nil || len(list) == 0 {
		return err
	}
	no := &pause.Refusal{}
	for _, pid := range list {
		name := "?"
		if st, err := procfs.ReadStat(pid); err == nil {
			name = st.Comm
		}
		no.Obstacles = append(no.Obstacles, fmt.Sprintf("process %d (%s) still runs although all ranks of its node have ended; end it with them", pid, name))
	}
	return no
}

// endStrays kills strays for a rollback: they were started after the epoch, or else its ranks are lost anyway.
func (e *Engine) endStrays() error {
	list, err := e.strays()
	for _, pid := range list {
		if kerr := unix.Kill(pid, unix.SIGKILL); kerr != nil && !errors.Is(kerr, unix.ESRCH) {
			err = errors.Join(err, fmt.Errorf("end process %d: %w", pid, kerr))
		}
	}
	return err
}
