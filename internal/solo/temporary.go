package solo

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// temporary lists the directories that are local to each machine, as process pid sees them.
func temporary(pid int) ([]string, error) {
	dirs := []string{"/tmp", "/var/tmp", "/dev/shm"}
	env, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ")
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ESRCH) {
		err = nil // the code that inspects the process reports it
	}
	for v := range strings.SplitSeq(string(env), "\x00") {
		if dir, ok := strings.CutPrefix(v, "TMPDIR="); ok && filepath.IsAbs(dir) && filepath.Clean(dir) != "/" {
			dirs = append(dirs, filepath.Clean(dir))
		}
	}
	return dirs, err
}
