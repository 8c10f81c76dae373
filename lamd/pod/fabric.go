package pod

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/fabric"
	"github.com/lampause/lampause/mpi/rankenv"
)

// listenFabric makes the socket for the provider, if the job has one.
func (s *supervisor) listenFabric() (err error) {
	cfg := fabric.Config{
		Name: rankenv.FabricSocket + s.suffix, Warn: s.events.Warn, Incarnation: func() job.Incarnation { return s.currentHeader().Incarnation },
	}
	if s.spec.Spec.Fabric == job.FabricOFI {
		s.directory = directoryPod{&s.spec, s.owner.UID, s.net, podapi.Client(s.lamdSocket())}.newDirectory(cfg, s.log)
		cfg.Directory = s.directory.Serve
	}
	if s.spec.Spec.Fabric != "" {
		s.fabric, err = fabric.Listen(cfg)
	}
	return err
}

// fabricUnused reports whether the job has a provider that nothing has opened. The first pod speaks for all, unless
// it was rebuilt and so does not know the past.
func (s *supervisor) fabricUnused() bool {
	return s.fabric != nil && !s.fabric.Asked() && s.spec.Placement.Pod == 0 && !s.spec.Restore
}

// warnUnusedFabric covers the programs that mpirun cannot inspect, such as those of a script.
func (s *supervisor) warnUnusedFabric() {
	if s.fabricUnused() {
		s.events.Warn(fmt.Sprintf("no rank on %s %s %s: that takes an MPI which loads libfabric.so.1",
			s.spec.Node, job.Label{Batch: s.spec.Spec.BatchJob}.Either("has used --fabric", "has used --lam-fabric"), s.spec.Spec.Fabric))
	}
}

// initMax is how long a process may take from loading its MPI to opening the provider.
const initMax = 30 * time.Second

// watchFabric warns of an unused provider without waiting for the end of a long job.
func (s *supervisor) watchFabric(ctx context.Context) error {
	loaded := false
	for s.fabricUnused() && wait.Sleep(ctx, initMax) {
		if loaded && !s.procs.Holds.Any() {
			s.warnUnusedFabric()
			break
		}
		loaded = slices.ContainsFunc(slices.Collect(maps.Keys(s.procs.Everybody())), netcall.LoadsMPI)
	}
	return nil
}

// closeWires has the provider close its wires outside of a checkpoint; callbacks.Continue reopens them. A scan needs
// that: writes of a device are tracked only on pages that are pinned after it. Peers connect again by themselves.
//
// Expected errors: those of prepare.
func (s *supervisor) closeWires(ctx context.Context) error {
	if s.fabric == nil {
		return nil
	}
	return s.prepare(ctx)
}
