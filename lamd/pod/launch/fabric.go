package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

var errNoFabric = errors.New("no library for --fabric")

// placeLibraries copies lampause's libraries into the pod's /dev/shm, before ranks start. From there they get into
// every image, so rebuilt ranks and the programs that they start keep this version whatever is installed by then.
func (p *Processes) placeLibraries(ctx context.Context) error {
	if launcher := p.cfg.Spec.Launcher; launcher != "" && launcher != job.LauncherHydra {
		path, err := companion.Find(companion.OpenMPIHook)
		if err == nil {
			err = p.place(path, filepath.Join(rankenv.PodComponents, companion.OpenMPIHook))
		} else if failed := companion.BuildOpenMPIHook(ctx, procfs.Root(p.InitPID())+rankenv.PodComponents); failed == nil {
			err = nil
		}
		if p.uncorrected = err != nil; p.uncorrected && launcher == job.LauncherOpenMPI {
			p.cfg.Warn("Open MPI 4 will refuse to start in this job, as its faults cannot be corrected: " + err.Error())
		}
	}
	if p.cfg.Spec.Fabric == "" {
		return nil
	}
	path, err := companion.Find(companion.FabricLibrary)
	if err == nil {
		err = p.place(path, rankenv.FabricLibrary)
	}
	if err != nil {
		return &StartError{rank: p.cfg.Local[0], err: fmt.Errorf("%w: %w", errNoFabric, err)}
	}
	if err := p.placeStubs(); err != nil {
		return &StartError{rank: p.cfg.Local[0], err: fmt.Errorf("place the stubs for --mpi-library: %w", err)}
	}
	return nil
}

func (p *Processes) placeStubs() error {
	if p.cfg.Spec.MPILibrary == "" {
		return nil
	}
	dir := procfs.Root(p.InitPID()) + rankenv.StubDir
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for soname, code := range mpilib.Substitute(p.cfg.Spec.MPILibrary).Stubs() {
		if err := os.WriteFile(filepath.Join(dir, soname), code, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (p *Processes) place(source, inPod string) error {
	code, err := os.ReadFile(source)
	if err != nil {
		return err
	}
	return os.WriteFile(procfs.Root(p.InitPID())+inPod, code, 0o600)
}
