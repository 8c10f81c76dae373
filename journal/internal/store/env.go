package store

import (
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Env is what the volumes of one job share in a process. Its settings do not change once a volume is open.
type Env struct {
	// As in journal.Config.
	Key            string
	ConfigDirs     []string
	Exempt         []string
	Largest, Block int64
	AsideLimit     int64
	ImageDevice    uint64

	Found    bool          // the journals are those of another process, and this one creates none
	Quick    int64         // files up to this size are simply copied
	Patience time.Duration // with a node that shows no sign of life

	Disk    vfs.Disk
	Handles vfs.Identifier // for tests; nil: those of the file system

	// PathOfRoot returns the path of an open covered directory, maybe from a cache.
	PathOfRoot func(fd int) (string, error)

	Stands atomic.Int32 // how many operations need all processes frozen, or wait for that
	Losses LossTracker
}
