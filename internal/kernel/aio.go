package kernel

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// AIOInUse reports whether some process of this machine may have a context of io_setup(2). It is
// much cheaper than a look at the mappings of a process. Source: proc_sys_fs(5), aio-nr.
func AIOInUse() bool {
	text, err := os.ReadFile("/proc/sys/fs/aio-nr")
	return err != nil || string(text) != "0\n"
}

// PossibleCPUs returns how many processors the kernel provides for, present or not.
//
// Expected errors: those of reading /sys.
func PossibleCPUs() (int, error) {
	text, err := os.ReadFile("/sys/devices/system/cpu/possible")
	if err != nil {
		return 0, err
	}
	last, err := strconv.Atoi(strings.TrimPrefix(strings.TrimSpace(string(text)), "0-"))
	if err != nil {
		return 0, fmt.Errorf("possible processors: %w", err)
	}
	return last + 1, nil
}
