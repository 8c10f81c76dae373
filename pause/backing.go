package pause

import (
	"fmt"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
)

// Backing says how the memory of an epoch is kept.
type Backing string

// The backings. The image is the same with all of them.
const (
	// BackingAuto copies changed memory into a buffer while the ranks are frozen. What has no room there is
	// written straight from them (Report.Held).
	BackingAuto Backing = "auto"
	// BackingCopy is the same as BackingAuto.
	BackingCopy Backing = "copy"
	// BackingFork writes the image from a frozen copy-on-write fork of each process, if there is room for a second
	// version of all its pages; otherwise it is BackingAuto. That shortens the stall, and costs the program more in all.
	BackingFork Backing = "fork"
	// BackingDisk is BackingFork without a buffer. If no fork is possible, the processes stay frozen until
	// the image has their memory (Report.Held).
	BackingDisk Backing = "disk"
)

// ParseBacking reads the name of a backing; the empty name is auto.
//
// Expected errors: one that quotes an unknown name.
func ParseBacking(name string) (Backing, error) {
	switch b := Backing(name); b {
	case "":
		return BackingAuto, nil
	case BackingAuto, BackingCopy, BackingFork, BackingDisk:
		return b, nil
	}
	return "", fmt.Errorf("pause: backing %q: want auto, copy, fork or disk", name)
}

// Memory returns what is available for images, as an image.Memory: size is the machine's memory, or the
// limit of a control group that would be reached first. An image cannot be freed when the ranks grow,
// so an eighth of size, 256 MB at most, is left to them.
//
// Expected errors: those of /proc and of the control groups.
func Memory() (left, size int64, err error) {
	return memory.ForImages()
}

// PollMemory returns Memory for more processes, which count against a polled limit too. Calls are cheap, and learn
// of a new limit within a second.
func PollMemory(l job.PolledLimit) func() (left, size int64, err error) { return memory.Poll(l) }
