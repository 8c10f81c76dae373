package solo

import (
	"fmt"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// Engine runs programs for package carry.
type Engine struct {
	Backing pause.Backing // as in pause.Config
}

// NewEngine returns the engine for the setting LAM_BACKING, which mpirun reads for a job on several nodes.
//
// Expected errors: one with job.ExitConfig.
func NewEngine(backing string) (Engine, error) {
	b, err := pause.ParseBacking(backing)
	if err != nil {
		return Engine{}, &apierror.Exit{Code: job.ExitConfig, Err: fmt.Errorf("LAM_BACKING=%q: set it to auto, copy, fork or disk", backing)}
	}
	return Engine{Backing: b}, nil
}
