package journal

import (
	"sync/atomic"
	"time"
)

// environment is what the volumes of one job share in a process. Its settings do not change once a volume is open.
type environment struct {
	// As in journal.Config.
	key            string
	configDirs     []string
	exempt         []string
	largest, block int64
	asideLimit     int64

	found    bool          // the journals are those of another process, and this one creates none
	quick    int64         // files up to this size are simply copied
	patience time.Duration // with a node that shows no sign of life

	disk    disk
	handles identifier // for tests; nil: those of the file system

	// pathOfRoot returns the path of an open covered directory, maybe from a cache.
	pathOfRoot func(fd int) (string, error)

	stands  atomic.Int32 // how many operations need all processes frozen, or wait for that
	tracker lossTracker
}
