package launch

import (
	"errors"
	"fmt"
	"os"

	"github.com/lampause/lampause/internal/host/companion"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/rankenv"
)

var errNoFabric = errors.New("no library for --fabric")

// placeFabric copies the library of --fabric into the pod's /dev/shm, before ranks start. From there it gets into
// every image, so rebuilt ranks and the programs that they start keep this version whatever is installed by then.
func (p *Processes) placeFabric() error {
	if p.cfg.Spec.Fabric == "" {
		return nil
	}
	path, err := companion.Find(companion.FabricLibrary)
	var code []byte
	if err == nil {
		code, err = os.ReadFile(path)
	}
	if err == nil {
		err = os.WriteFile(procfs.Root(p.InitPID())+rankenv.FabricLibrary, code, 0o600)
	}
	if err != nil {
		return &StartError{rank: p.cfg.Local[0], err: fmt.Errorf("%w: %w", errNoFabric, err)}
	}
	return nil
}
