package scratch

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// DirID returns image.Place.ID for the directory at path, or "" if there is none. Nodes that were installed from
// one disk image have equal inodes, so it includes the boot id.
func DirID(path string) string {
	var st unix.Stat_t
	birth, err := image.Birth(path)
	if err != nil || unix.Stat(path, &st) != nil {
		return ""
	}
	boot, _ := procfs.BootID() // without it the inode alone decides
	return fmt.Sprintf("%.8s %x %x %s", boot, st.Dev, st.Ino, birth)
}
