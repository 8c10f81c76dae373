package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// place chooses the directories of a node.
func (f *Facts) place(o lookOrder) error {
	env := paths.OSEnv()
	var err error
	f.Dirs, err = paths.Host(paths.Env{UID: env.UID, Temp: env.Temp, Get: func(key string) string {
		switch {
		case key == "LAM_RUNTIME_DIR" && o.RuntimeDir != "":
			return o.RuntimeDir
		case key == "LAM_STATE_DIR" && o.StateDir != "":
			return o.StateDir
		}
		return env.Get(key)
	}})
	if err != nil {
		return apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitConfig)
	}
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	f.State = strings.ReplaceAll(f.State, paths.HostField, host)
	if o.Movable {
		f.Runtime, f.State = filesys.FindUsable(f.Runtime, "/tmp", "/var/tmp", "/dev/shm"), filesys.FindUsable(f.State, "/tmp", "/var/tmp", "/dev/shm")
	}
	return f.placeState(o.StateDir != "")
}

// placeState makes sure that images go to a disk of the host's own: copies on one file
// server would all be lost with it.
func (f *Facts) placeState(chosen bool) error {
	const elsewhere = "/var/tmp"
	_, fs, err := filesys.Nearest(f.State)
	if err != nil {
		return err
	}
	if name := fs.Kind.NetworkName(); name != "" {
		if chosen {
			f.Notes = append(f.Notes, fmt.Sprintf("%s is on %s: all copies of an image may be lost together", f.State, name))
			f.State = filepath.Join(f.State, f.Hostname) // other hosts share the directory
		} else {
			f.State = filepath.Join(elsewhere, "lam-"+strconv.Itoa(f.UID))
			if _, fs, err = filesys.Nearest(f.State); err != nil {
				return err
			}
			if name := fs.Kind.NetworkName(); name != "" {
				return apierror.New(apierror.Refused, "no disk of its own: %s is on %s, too; set LAM_STATE_DIR to a directory that each host has for itself",
					elsewhere, name).WithExit(job.ExitConfig)
			}
		}
	}
	f.FreeBytes = fs.Free
	return nil
}
