package image

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Host is what a machine must offer so that an image can be restarted there.
type Host struct {
	Kernel   string   `json:"kernel"`  // release
	Machine  string   `json:"machine"` // "x86_64"
	PageSize int      `json:"page_size"`
	CPU      []string `json:"cpu"`                 // features that programs may choose their code by; sorted
	VDSO     string   `json:"vdso"`                // build-id of the vdso: programs keep addresses of its functions
	VDSOCode []byte   `json:"vdso_code,omitempty"` // the vdso itself, for restarts on other kernels
	UID      uint32   `json:"uid"`                 // owner of the processes, as the pod sees it
	GID      uint32   `json:"gid"`
}

// LocalHost describes this machine and the calling process' user.
//
// Expected errors: those of reading /proc/cpuinfo.
// Source: uname(2), proc_cpuinfo(5).
func LocalHost() (Host, error) {
	flags, err := procfs.CPUInfo(arch.FeaturesField)
	if err != nil {
		return Host{}, fmt.Errorf("cpu features: %w", err)
	}
	code, err := readVDSO()
	if err != nil {
		return Host{}, fmt.Errorf("vdso: %w", err)
	}
	return Host{
		VDSO:     buildID(bytes.NewReader(code)),
		VDSOCode: code,
		Kernel:   kernel.Release(),
		Machine:  arch.Machine,
		PageSize: os.Getpagesize(),
		CPU:      cpuFeatures(flags),
		UID:      uint32(os.Getuid()), //nolint:gosec // uids are 32 bits
		GID:      uint32(os.Getgid()), //nolint:gosec // as are gids
	}, nil
}

func cpuFeatures(flags string) []string {
	known := arch.UserFeatures()
	got := slices.DeleteFunc(strings.Fields(flags), func(f string) bool { return !slices.Contains(known, f) })
	slices.Sort(got)
	return got
}

// Offers returns what h offers to the programs of any user.
func (h Host) Offers() *job.Machine {
	return &job.Machine{Arch: h.Machine, PageSize: h.PageSize, VDSO: h.VDSO != "" || len(h.VDSOCode) > 0, CPU: h.CPU}
}

// Fits reports what prevents an image made on host h from being restarted on host here, by here's
// user. Machines are compared by job.Machine, which also compares nodes before there is an image.
//
// Expected errors: ErrMismatch, naming what differs.
func (h Host) Fits(here Host) error {
	if why := here.Offers().Lacks(h.Offers()); why != "" {
		return fmt.Errorf("%w: %s", ErrMismatch, why)
	}
	switch {
	case h.VDSO != here.VDSO && len(h.VDSOCode) == 0: // an image without its vdso
		return fmt.Errorf("%w: made on kernel %s, whose vdso differs from that of %s", ErrMismatch, h.Kernel, here.Kernel)
	case h.UID != here.UID:
		return fmt.Errorf("%w: owner is uid %d, not %d", ErrMismatch, h.UID, here.UID)
	case h.GID != here.GID:
		return fmt.Errorf("%w: group is gid %d, not %d", ErrMismatch, h.GID, here.GID)
	}
	return nil
}

// readVDSO reads the vdso of the calling process, nil when there is none.
// Source: vdso(7).
func readVDSO() ([]byte, error) {
	maps, err := procfs.Maps(procfs.Self)
	if err != nil {
		return nil, err
	}
	for _, m := range maps {
		if m.Path != "[vdso]" {
			continue
		}
		mem, err := os.Open("/proc/self/mem")
		if err != nil {
			return nil, err
		}
		defer mem.Close()
		code := make([]byte, m.Len())
		if err := readAt(mem, code, int64(m.Start)); err != nil {
			return nil, err
		}
		return code, nil
	}
	return nil, nil
}
