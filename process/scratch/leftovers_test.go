package scratch

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// manifestOf describes files below dir as created by a pod.
func manifestOf(t *testing.T, dir string, pod job.PodIndex, epoch job.Epoch, names ...string) *image.Manifest {
	m := &image.Manifest{Identity: image.Identity{Pod: pod, Epoch: epoch}}
	for _, name := range names {
		var st unix.Stat_t
		formattest.Must(t, unix.Lstat(filepath.Join(dir, name), &st))
		m.Places = append(m.Places, image.Place{
			Path: filepath.Join(dir, name), Mode: st.Mode, Data: 1, Size: st.Size, Times: &[2]int64{0, st.Mtim.Nano()}, Created: true, Whole: name == "w",
		})
	}
	return m
}

// Pod 0 has had w/state and w/part on this node at epoch 1. Then a pod restarts here that has only w/state.
func TestReclaim(t *testing.T) {
	stop := func(old *Tracker, _ string) { old.Close() }
	crash := func(old *Tracker, dir string) {
		formattest.Write(t, dir+"/w/late", "")
		old.recordFile.Close()
	}
	for name, c := range map[string]struct {
		end                      func(old *Tracker, dir string)
		pod                      job.PodIndex
		epoch                    job.Epoch
		left, outdated, doubtful string
	}{
		"later epoch":       {stop, 0, 2, "state", "state", ""},
		"another pod":       {stop, 1, 1, "state", "state", ""},
		"same epoch":        {crash, 0, 1, "late part state", "", ""},
		"after a crash":     {crash, 0, 2, "late state", "state", "late"},
		"beside a live pod": {func(*Tracker, string) {}, 1, 1, "part state", "", ""},
		"changed by others": {func(old *Tracker, dir string) {
			old.Close()
			var st unix.Stat_t
			for st.Ctim.Nano() <= old.record.Until {
				for _, name := range []string{"theirs", "state", "part"} {
					formattest.Write(t, dir+"/w/"+name, "theirs")
				}
				formattest.Must(t, unix.Lstat(dir+"/w/theirs", &st))
			}
		}, 0, 2, "part state theirs", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir, err := os.MkdirTemp(filepath.Dir(recordStem), "node") // jobs with their own /tmp would remove the record
			defer os.RemoveAll(dir)
			formattest.Must(t, err, os.Mkdir(dir+"/w", 0o755), os.WriteFile(dir+"/w/state", nil, 0o644), os.WriteFile(dir+"/w/part", nil, 0o644))
			old, now := &Tracker{Owner: dir, Scope: scratchdir.Scope{JobID: "7"}}, &Tracker{Owner: dir, Scope: scratchdir.Scope{JobID: "7"}}
			old.Commit(&Set{manifest: manifestOf(t, dir, 0, 1, "w", "w/state", "w/part")})
			defer os.Remove(old.recordPrefix() + "0")
			defer old.Close()
			m := manifestOf(t, dir, c.pod, c.epoch, "w", "w/state")
			c.end(old, dir)

			found, err := now.Reclaim(t.Context(), m)
			defer now.Close()
			left, err2 := filepath.Glob(dir + "/w/*")
			formattest.Must(t, err, err2)
			list := func(paths []string) string { return strings.ReplaceAll(strings.Join(paths, " "), dir+"/w/", "") }
			got, want := [3]string{list(left), list(slices.Sorted(maps.Keys(found.Outdated))), list(found.Doubtful)}, [3]string{c.left, c.outdated, c.doubtful}
			if got != want {
				t.Errorf("left, outdated and doubtful are %q, want %q", got, want)
			}
		})
	}
}
