package replay

import (
	"io"
	"os"
	"strings"

	"github.com/lampause/lampause/internal/base/statefile"
)

// The next run may empty the job's output and then end before it calls lam, as with mkdir under set -e. So a notice
// beside that output says what is unfinished, until the script calls the step again. It is there while the program runs
// if the script may skip the call after a crash.
const (
	NoticeSuffix = ".unfinished"                          // of its name
	NoticeStart  = "lam: this command has not finished: " // of its text
)

// IsNotice reports whether a file is the notice of any job. Jobs that share a directory see each other's notices.
func IsNotice(path string) bool {
	if !strings.HasSuffix(path, NoticeSuffix) {
		return false
	}
	f, err := statefile.Open(path, os.O_RDONLY, statefile.Large)
	if err != nil {
		return false
	}
	defer f.Close() // read only
	start := make([]byte, len(NoticeStart))
	_, err = io.ReadFull(f, start)
	return err == nil && string(start) == NoticeStart
}
