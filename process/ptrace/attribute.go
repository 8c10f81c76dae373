package ptrace

import (
	"os"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ReadAttribute reads a file of /proc/PID that holds one number. The number in coredump_filter is
// hexadecimal.
func (f *Frozen) ReadAttribute(name string) (int64, error) {
	b, err := procfs.Read(f.PID, name)
	if err != nil {
		return 0, err
	}
	text, base := strings.TrimSpace(string(b)), 10
	if name == "coredump_filter" {
		base = 16
	}
	v, err := strconv.ParseInt(text, base, 64)
	if err != nil {
		return 0, errorf(f.PID, "%s: %w", name, err)
	}
	return v, nil
}

// WriteAttribute is the inverse of ReadAttribute.
//
// Expected errors: EACCES, EPERM.
func (f *Frozen) WriteAttribute(name string, v int64) error {
	if err := f.sys.Check("write /proc/pid/"+name, f.PID); err != nil {
		return err
	}
	return os.WriteFile("/proc/"+strconv.Itoa(f.PID)+"/"+name, strconv.AppendInt(nil, v, 10), 0)
}
