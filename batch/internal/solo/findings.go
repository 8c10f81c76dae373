package solo

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/job"
)

// findingsLog leads to the findings of a program under `lam proc`. They are in a memory file of the
// command that supervises it, which turns them into the exit status. Rollbacks add to them, and checkpoints
// copy them into the image. It is "" for a program that has no such command.
type findingsLog string

const findingsName = "lam-findings"

// newFindingsLog makes a log that lasts until the file is closed.
func newFindingsLog() (findingsLog, *os.File, error) {
	self, err := os.Readlink("/proc/self")
	if err != nil {
		return "", nil, err
	}
	fd, err := unix.MemfdCreate(findingsName, unix.MFD_CLOEXEC)
	if err != nil {
		return "", nil, fmt.Errorf("memfd_create: %w", err)
	}
	return findingsLog(fmt.Sprintf("/proc/%s/fd/%d", self, fd)), os.NewFile(uintptr(fd), findingsName), nil
}

// open returns nil if l leads to no log. The path comes from the environment of another process, so the
// file is identified before it is opened.
func (l findingsLog) open(flags int) (*os.File, error) {
	fd, err := unix.Open(string(l), unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", l, err)
	}
	defer func() { _ = unix.Close(fd) }()
	held := "/proc/self/fd/" + strconv.Itoa(fd)
	if name, err := os.Readlink(held); err != nil || name != "/memfd:"+findingsName+" (deleted)" {
		return nil, err
	}
	return os.OpenFile(held, flags, 0)
}

func (l findingsLog) add(findings []job.Note) error {
	if len(findings) == 0 {
		return nil
	}
	f, err := l.open(os.O_WRONLY | os.O_APPEND)
	if f == nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(findings), f.Close())
}

func (l findingsLog) read() (all []job.Note, err error) {
	f, err := l.open(os.O_RDONLY)
	if f == nil {
		return nil, err
	}
	for d := json.NewDecoder(f); err == nil && d.More(); {
		var some []job.Note
		err = d.Decode(&some)
		all = append(all, some...)
	}
	return all, errors.Join(err, f.Close())
}

// verdict is the error with which a command ends, nil for status 0. The findings have passed job.Findings
// under the policy of the command that made them.
func verdict(code int, findings []job.Note) error {
	exit := &apierror.Exit{Code: job.Verdict(code, job.FilesUndo, findings)}
	if exit.Code == 0 {
		return nil
	}
	if text := job.FindingsText(job.FilesUndo, findings); text != "" {
		exit.Err = errors.New(text)
	}
	return exit
}
