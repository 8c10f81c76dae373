package procfs

import (
	"os"
	"strconv"
	"strings"
)

// BootID identifies this run of the kernel (random(4)).
func BootID() (string, error) {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(text)), err
}

// PIDMax returns kernel.pid_max, the bound of process ids, or the kernel's default if that cannot be read.
func PIDMax() int {
	text, _ := os.ReadFile("/proc/sys/kernel/pid_max") // Atoi fails then
	if n, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
		return n
	}
	return 32768
}

// PIDs describes the ids of a pid namespace.
type PIDs struct {
	Next  int   `json:"next"`            // where the kernel begins its search for a free id
	Max   int   `json:"max"`             // pid_max, which since Linux 6.14 may exceed that of the host
	Ended []int `json:"ended,omitempty"` // of the processes that have ended last, if its init knows them
}

// CPUInfo returns a field of the first processor in proc_cpuinfo(5), "" if there is no such field.
func CPUInfo(field string) (string, error) {
	text, err := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == field {
			return strings.TrimSpace(value), err
		}
	}
	return "", err
}

// Counter returns the number after key in a file of lines "key number", such as /proc/meminfo.
func Counter(text []byte, key string) (int64, bool) {
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == key {
			n, err := strconv.ParseInt(f[1], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
