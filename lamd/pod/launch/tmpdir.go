package launch

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/api/paths"
)

// tempBinds returns the mounts of the pod's private temporary directory, and of the stand-in for a $TMPDIR that
// this node lacks.
func (p *Processes) tempBinds() ([]sandbox.Bind, error) {
	scope := p.cfg.Files.Scratch
	if scope == nil || !scope.StandIn || p.cfg.TmpDir == "" {
		return []sandbox.Bind{{Source: p.cfg.TmpDir, Target: podTmp}}, nil
	}
	private, standIn := filepath.Join(p.cfg.TmpDir, "private"), filepath.Join(p.cfg.TmpDir, "stand-in")
	return []sandbox.Bind{{Source: private, Target: podTmp}, {Source: standIn, Target: scope.Temp}},
		errors.Join(os.MkdirAll(private, 0o700), os.MkdirAll(standIn, 0o700))
}

// clusterDirs returns the runtime and the state directory of this node, as far as lampause has named them. They
// may be in the job's $TMPDIR.
func (p *Processes) clusterDirs() (dirs []string) {
	for _, below := range []string{p.cfg.LogPath, p.cfg.TmpDir} {
		dir, err := filepath.EvalSymlinks(paths.OwnRoot(below, p.cfg.Owner.UID))
		if err == nil && filepath.IsAbs(dir) && (len(dirs) == 0 || dirs[0] != dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
