package pod

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/gate"
	"github.com/lampause/lampause/lamd/peer/liveness"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/lamd/pod/hostnet"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/network"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/mpi/remote"
)

// makeNetwork gives the supervisor its network, its lifelines and the watch over them.
func makeNetwork(s *supervisor, self job.PodAddress) (err error) {
	spec := &s.spec
	var servers []netip.AddrPort
	if script := spec.Spec.Script; script != nil {
		servers = script.Servers[self.Hostname]
	}
	s.net, err = hostnet.New(hostnet.Config{
		Self: self, Book: spec.Book, Servers: servers, Private: remote.Port, First: spec.Incarnation == 1 || spec.StartsAgain,
		Peers: podconn.Config{Job: spec.Job, Pod: s.dir, Lamd: filepath.Dir(s.lamdSocket()), Log: s.log}, DaemonPort: spec.DaemonPort,
		Hosts: spec.Spec.FirstHosts, Named: len(spec.Spec.Hostnames) > 0, Guards: guards(&spec.Spec), Warn: func(text string) { s.events.Warn(text) }, Log: s.log,
		Guarded: func(pid int) bool { // under a launcher the ranks are keepers, whose clients would end with them
			return spec.Spec.Launcher != "" && slices.Contains(slices.Collect(maps.Values(s.procs.Running())), pid) || netcall.LoadsMPI(pid)
		},
		Processes: func() []int { return slices.Collect(maps.Keys(s.procs.Everybody())) },
	})
	if err != nil {
		return err
	}
	s.net.Sockets().UseHistories(func(ctx context.Context, inodes []uint64) ([]sockhistory.History, error) {
		return handlers.Client{Init: s.procs}.FetchHistories(ctx, inodes) // procs is made after the network
	})
	stop := func() {
		if err := s.procs.Holds.Take(context.Background(), launch.ByPeer); err != nil && !errors.Is(err, launch.ErrGone) {
			s.log.Warn().Err(err).Msg("ranks got no signal after the end of another pod")
		}
	}
	s.lifelines = liveness.New(liveness.Config{Pod: self.Pod, Join: s.net.Join, Log: s.log, Stop: stop, Continue: func() { s.procs.Holds.Drop(launch.ByPeer) }})
	tell := func(silence podapi.Silence) { s.events.Add(podapi.Event{Kind: record.Silent, Silence: &silence}) }
	s.watch = network.NewWatch(network.WatchConfig{
		Self: self.Pod, Book: s.net.Book, Prober: liveness.NewProber(s.lifelines, spec.DaemonPort), Port: spec.DaemonPort, Tell: tell, Log: s.log,
	})
	pod, _ := s.net.ForInit()
	s.suffix = pod.Suffix
	return nil
}

// guards reports whether a job can recover from the death of one process, which guards then hide.
func guards(spec *job.Spec) bool {
	return spec.Script == nil && spec.Launcher != job.LauncherNone && spec.OnFailure != job.OnFailureAbort
}

// isProtected is network.Ranks.Protected. The guards of existing connections can only be taken in a freeze, so the first
// one counts.
func isProtected(s *supervisor) bool {
	return guards(&s.spec.Spec) && (s.frozen.Load() || s.kept.Load() != nil)
}

// connectPod lets the other pods reach this one. They learn of a rebuilt one only when it is restored.
func connectPod(s *supervisor) error {
	if err := s.net.Connect(); err != nil || s.spec.Restore {
		return err
	}
	s.lifelines.Follow(s.net.Book())
	return nil
}

// followMoves takes the new places of the pods; an empty book changes none.
func followMoves(s *supervisor, book []job.PodAddress) {
	s.net.Move(book)
	s.lifelines.Follow(s.net.Book())
}

// tellNoWayOut warns the user of a local cluster once, if a rank tries in vain to reach the outside.
func tellNoWayOut(ctx context.Context, s *supervisor) error {
	why := gate.AwaitMiss(ctx, filepath.Dir(s.lamdSocket()))
	if ranks := s.spec.Placement.Ranks; why != "" {
		text := fmt.Sprintf("[%s] ranks %v reach nothing outside of their job: %s\n", s.spec.Node, ranks, why)
		if _, err := s.stdio.RankEnds(ranks[0])["stderr"].WriteString(text); err != nil {
			s.log.Warn().Err(err).Msg(text)
		}
	}
	return nil
}
