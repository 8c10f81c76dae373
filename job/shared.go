package job

import (
	"strings"
	"time"
)

// Shared reports whether a holder of images is a shared directory, one that all nodes see, rather than a
// node. Its ID is then the absolute path.
func (n NodeID) Shared() bool { return strings.HasPrefix(string(n), "/") }

// SharedMax bounds how long a shared directory may take for an image of the given size. A directory slower
// than 10 MB/s per node is of no use.
func SharedMax(bytes int64) time.Duration {
	return 2*time.Minute + time.Duration(bytes/10e6)*time.Second
}

// Size returns how large all files of an image are, in bytes.
func (w *Written) Size() (n int64) {
	for _, f := range w.Files {
		n += f.Size
	}
	return n + w.Unlisted
}

// OutputTail is how much of each rank's output before a checkpoint its image has, in bytes, if
// there was so much.
const OutputTail = 1 << 20
