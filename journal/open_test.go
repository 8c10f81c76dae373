package journal

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
)

// An open that is left to the program may find a regular file under the name by then, and change it
// unrecorded. So only those are left that may block.
func TestOpenOfSpecialFiles(t *testing.T) {
	for name, c := range map[string]struct {
		kind  uint32
		flags int
		want  error
	}{
		"socket":                {unix.S_IFSOCK, rewriteFlags, unix.ENXIO},
		"FIFO without a reader": {unix.S_IFIFO, appendFlags | unix.O_NONBLOCK, unix.ENXIO},
		"FIFO, both ends":       {unix.S_IFIFO, unix.O_RDWR | unix.O_NONBLOCK, nil},
		"FIFO, blocking":        {unix.S_IFIFO, rewriteFlags, record.ErrOutside},
	} {
		t.Run(name, func(t *testing.T) {
			r := newWatchedRig(t)
			r.ok(r.j.Mknod(r.at("a"), c.kind|0o600, 0))
			r.begin(1)
			fd, announce, err := r.j.OpenAnnounced(r.at("a"), c.flags, 0o644)
			if !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if err != nil {
				return
			}
			r.ok(unix.Close(fd))
			if announce {
				t.Error("its writes would be intercepted")
			}
		})
	}
}
