package aside

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// What a rollback needs for its own records, and the job for its first writes.
const (
	marginBytes = 1 << 20
	marginFiles = 100
)

// RoomError stops a rollback for which a disk or a quota is too full. The program must not run. The checkpoint and
// the journals stay, so the rollback can be repeated. A RoomError matches unix.ENOSPC.
type RoomError struct {
	Dir   string `json:"dir"`   // on the file system that is full
	Bytes int64  `json:"bytes"` // that have to be free, without the margin
	Files int64  `json:"files"` // likewise
}

// Error says how much room is needed.
func (e *RoomError) Error() string {
	bytes := e.Bytes + e.Bytes/20 + marginBytes // SizeText may round down
	return fmt.Sprintf("no room to roll back the job's files: the disk and the quota of %s need %s and %d inodes free; make room, and restart the job",
		e.Dir, job.SizeText(bytes), e.Files+marginFiles)
}

// Is makes the error count as a full disk.
func (*RoomError) Is(err error) bool { return errors.Is(err, unix.ENOSPC) }

// ExitCode returns job.ExitConflict, as for every refused restart.
func (*RoomError) ExitCode() int { return job.ExitConflict }

// LacksRoom reports whether err has a *RoomError.
func LacksRoom(err error) bool { return errors.As(err, new(*RoomError)) }

// ExplainFull turns the error of a full disk or quota into a *RoomError, and returns any other error as it is.
func ExplainFull(err error, dir string, bytes int64) error {
	if !LacksRoom(err) && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)) {
		return &RoomError{Dir: dir, Bytes: bytes}
	}
	return err
}
