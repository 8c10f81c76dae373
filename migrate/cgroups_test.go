package migrate

import (
	"os"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/formattest"
)

func TestFollowCgroups(t *testing.T) {
	root := t.TempDir()
	formattest.Must(t, os.CopyFS(root+cgroupTop, fstest.MapFS{
		"job_2/step_0/memory.max": {}, "job_2/cpu.max": {}, "other/cpu.max": {}, "cpu,cpuacct/job_2/cpu.cfs_quota_us": {},
	}))
	groups := procfs.ParseCgroups("3:cpu,cpuacct:/job_2\n0::/job_2/step_0\n")
	for was, want := range map[string]string{
		"/job_1/step_3/memory.max":            cgroupTop + "/job_2/step_0/memory.max",
		"/job_1/step_3/cpu.max":               cgroupTop + "/job_2/cpu.max",
		"/cpu,cpuacct/job_1/cpu.cfs_quota_us": cgroupTop + "/cpu,cpuacct/job_2/cpu.cfs_quota_us",
		"/other/cpu.max":                      cgroupTop + "/other/cpu.max",
		"/job_1/pids.max":                     "/dev/null",
	} {
		for flags, want := range map[int]string{unix.O_RDONLY: want, unix.O_RDWR: cgroupTop + was} {
			m := &image.Manifest{Descriptions: []image.Description{{Kind: image.FDFile, Path: cgroupTop + was, Flags: flags, File: &image.FileState{Mode: unix.S_IFREG}}}}
			if changed, got := followCgroups(root, m, groups), m.Descriptions[0].Path; got != want || changed != (want != cgroupTop+was) {
				t.Errorf("%s with flags %d becomes %s (changed: %v), want %s", was, flags, got, changed, want)
			}
		}
	}
}
