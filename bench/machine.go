package bench

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ErrTooFewCores refuses a measurement in which ranks would share cores.
var ErrTooFewCores = errors.New("more ranks than cores: MPI polls busily, and the figures would mean nothing")

// Machine says where figures come from.
type Machine struct {
	Cores  int    `json:"cores"`
	CPU    string `json:"cpu"`
	Kernel string `json:"kernel"`
	Root   bool   `json:"root"`
	Date   string `json:"date"`

	// Load is the load average of the last minute before the start; a quiet
	// machine has nearly none.
	Load float64 `json:"load"`
}

// ThisMachine describes where this runs. What cannot be read stays empty.
func ThisMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), Root: os.Geteuid() == 0, Date: time.Now().UTC().Format(time.DateOnly)}
	m.Kernel = kernel.Release()
	m.CPU, _ = procfs.CPUInfo("model name")
	if text, err := os.ReadFile("/proc/loadavg"); err == nil {
		_, _ = fmt.Sscanf(string(text), "%f", &m.Load)
	}
	return m
}

// quietLoad is the load average above which others disturb a measurement.
const quietLoad = 0.5

// Busy reports whether others were using the machine.
func (m Machine) Busy() bool { return m.Load > quietLoad }

// String describes the machine in a line of a report.
func (m Machine) String() string {
	who := "an ordinary user"
	if m.Root {
		who = "root"
	}
	return fmt.Sprintf("%d cores, %s, Linux %s, as %s, %s, load %.2f at the start", m.Cores, m.CPU, m.Kernel, who, m.Date, m.Load)
}
