package cmdline

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
)

// SharedPorts is where clusters that may share hosts find free ports.
const SharedPorts = "7950-8077"

// Settings are the variables of the environment and of the configuration files.
type Settings struct {
	Env    paths.Env
	Config error // what is wrong with the configuration files, nil: nothing
}

func loadSettings() Settings {
	s := Settings{Env: paths.OSEnv()}
	set, err := config.Load(os.Getenv)
	if err != nil {
		s.Config = WithExit(job.ExitConfig, err)
		return s
	}
	s.Env.Get = set.Get
	return s
}

// Dirs resolves the directories of the cluster that the commands speak to. A
// local cluster's own description wins over the default of the state
// directory.
//
// Expected errors: one with exit code job.ExitConfig.
func (s *Settings) Dirs() (paths.Dirs, error) {
	if s.Config != nil {
		return paths.Dirs{}, s.Config
	}
	d, err := paths.Find(s.Env)
	if err != nil {
		return d, WithExit(job.ExitConfig, err)
	}
	return d, nil
}

// Lamd returns the path of the daemon's program: $LAM_LAMD, else next to this
// one, else this one itself.
func (s *Settings) Lamd() (string, error) {
	if s.Config != nil {
		return "", s.Config
	}
	if p := s.Env.Get("LAM_LAMD"); p != "" {
		if !filepath.IsAbs(p) {
			return "", WithExit(job.ExitConfig, fmt.Errorf("LAM_LAMD %q: not an absolute path", p))
		}
		return p, nil
	}
	exe, err := findSelf()
	if err != nil {
		return "", fmt.Errorf("find lamd: %w", err)
	}
	p := filepath.Join(filepath.Dir(exe), "lamd")
	if _, err := os.Stat(p); err != nil {
		p = exe
	}
	return p, nil
}

// IgnoreNetworkFlags accepts the flags that chose a network up to release 0.5, with a notice: queued and stored scripts have them.
func IgnoreNetworkFlags(f *pflag.FlagSet, names ...string) {
	for _, name := range names {
		f.Func(name, "", func(string) error {
			_, err := fmt.Fprintf(os.Stderr, "lam: --%s has no effect: %s\n", name, job.OneNetwork)
			return err
		})
		_ = f.MarkHidden(name) // it exists
	}
}
