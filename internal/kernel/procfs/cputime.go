package procfs

import (
	"bytes"
	"fmt"
	"strconv"
	"time"
)

// CPUTime returns the processor time of a process and of the children that it has reaped, in steps of 10 ms.
//
// Source: proc_pid_stat(5), fields 14 to 17.
func CPUTime(pid int) (time.Duration, error) {
	return parsed(pid, "stat", func(text []byte) (sum time.Duration, err error) {
		f := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // f[0] is field 3
		if len(f) < 15 {
			return 0, fmt.Errorf("%d fields, want 52", len(f)+2)
		}
		for _, field := range f[11:15] {
			n, err := strconv.ParseInt(string(field), 10, 64)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(n) * 10 * time.Millisecond
		}
		return sum, nil
	})
}

// WrittenBytes returns how much a process and the children that it has reaped have sent to storage.
//
// Source: proc_pid_io(5).
func WrittenBytes(pid int) (int64, error) {
	return parsed(pid, "io", func(text []byte) (n int64, err error) {
		_, rest, _ := bytes.Cut(text, []byte("\nwrite_bytes:"))
		_, err = fmt.Sscan(string(rest), &n)
		return n, err
	})
}
