package kernel

import (
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// FileVariable is an environment variable that names a file which a process has inherited, as DESCRIPTOR:INODE.
// The inode matters to a process that has inherited only the variable.
type FileVariable string

// Pass makes cmd inherit file, unless that is nil. Call it after setting Env and ExtraFiles.
func (v FileVariable) Pass(cmd *exec.Cmd, file *os.File) {
	var st unix.Stat_t
	if file != nil && unix.Fstat(int(file.Fd()), &st) == nil {
		cmd.Env = append(cmd.Environ(), fmt.Sprintf("%s=%d:%d", v, 3+len(cmd.ExtraFiles), st.Ino))
		cmd.ExtraFiles = append(cmd.ExtraFiles, file)
	}
}

// Find returns the descriptor that this process has inherited, if its file has the given S_IFMT bits.
func (v FileVariable) Find(format uint32) (fd int, ok bool) {
	var inode uint64
	var st unix.Stat_t
	_, err := fmt.Sscanf(os.Getenv(string(v)), "%d:%d", &fd, &inode)
	return fd, err == nil && unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT == format && st.Ino == inode
}
