package pod

import (
	"context"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/lamd/peer/frames"
	"github.com/lampause/lampause/lamd/pod/hostnet"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/mpi"
	"github.com/lampause/lampause/lamd/pod/network"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/mpi/remote"
	"github.com/lampause/lampause/process/socket"
)

// podLink connects a pod to the others: a network.Link, or a hostnet.Network. The former describes the methods.
type podLink interface {
	socket.Hosts
	Assume(self job.PodAddress, book []job.PodAddress)
	Connect(name string) error
	Cut() error
	Move(book []job.PodAddress) error
	Book() []job.PodAddress
	Missed(ctx context.Context) string
	Run(ctx context.Context) error
}

// acceptServer is the hostnet.Server of a pod with a network namespace, and else zero.
type acceptServer struct {
	calls  *os.File
	queues *socket.Queues
	run    func(context.Context) error
}

// makeLink gives the supervisor its link and the watch over it. out is the socket to the gate.
func makeLink(s *supervisor, self job.PodAddress, out *os.File) (err error) {
	spec := &s.spec
	carry := frames.Config{Job: spec.Job, Pod: s.dir, Lamd: filepath.Dir(s.lamdSocket()), Log: s.log}
	own := network.NewLink(self, spec.Book, spec.LinkReady, carry, out)
	own.Aliases = spec.HostLinks
	tell := func(silence podapi.Silence) { s.events.Add(podapi.Event{Kind: record.Silent, Silence: &silence}) }
	holds := func() *launch.Holds { return s.procs.Holds }
	if !spec.Spec.InHostNetwork() {
		s.link, s.watch, s.lifelines = own, network.NewWatch(own, tell, s.log), newLifelines(self.Pod, own, holds, s.log)
		server, err := hostnet.NewServer()
		if err == nil {
			s.accepts = acceptServer{server.File, server.Queues, server.Run}
		}
		return err
	}
	var servers []netip.AddrPort
	if script := spec.Spec.Script; script != nil {
		servers = script.Servers[self.Hostname]
	}
	s.onHost, err = hostnet.New(hostnet.Config{
		Self: self, Book: spec.Book, Carry: carry, Servers: servers, Private: remote.Port, First: spec.Incarnation == 1 || spec.StartsAgain,
		Hosts: spec.Spec.FirstHosts, Named: len(spec.Spec.Hostnames) > 0, Guards: guards(&spec.Spec), Warn: func(text string) { s.events.Warn(text) }, Log: s.log,
	})
	if err != nil {
		return err
	}
	s.lifelines = newLifelines(self.Pod, s.onHost, holds, s.log)
	s.link = hostLink{podLink: s.onHost, lifelines: s.lifelines, rebuilt: spec.Restore}
	s.watch = network.NewHostWatch(self, s.onHost.Book, s.lifelines, tell, s.log)
	pod, _ := s.onHost.ForInit()
	s.suffix = pod.Suffix
	return nil
}

// guards reports whether a job in the hosts' network can recover from the death of one process, which guards then hide.
func guards(spec *job.Spec) bool {
	return spec.InHostNetwork() && spec.Script == nil && spec.Launcher != job.LauncherNone && spec.OnFailure != job.OnFailureAbort
}

// redirectsOf returns launch.Config.Redirects.
func redirectsOf(spec *podapi.PodSpec, self job.PodAddress) *netnames.Redirects {
	if spec.Spec.InHostNetwork() {
		return nil
	}
	return netnames.NewRedirects(self, spec.Book, spec.Spec.FirstHosts)
}

// sharedNetwork returns launch.Config.Shared.
func sharedNetwork(s *supervisor) launch.SharedNetwork {
	if s.onHost == nil {
		return nil
	}
	return s.onHost
}

// hostedStreams returns engine.Config.Hosted.
func hostedStreams(s *supervisor) func(*socket.Streams) (*socket.Streams, error) {
	if s.onHost == nil {
		return nil
	}
	processes := func() []int { return slices.Collect(maps.Keys(s.procs.Everybody())) }
	return func(plain *socket.Streams) (*socket.Streams, error) {
		pod, _ := s.onHost.ForInit()
		streams, table, err := plain.OnHost(pod.Self, s.onHost, processes, mpi.LoadedBy)
		if err != nil {
			return nil, err
		}
		table.UseHistories(func(ctx context.Context, inodes []uint64) ([]sockhistory.History, error) {
			a, err := s.procs.Files(ctx, witness.Order{Op: witness.Histories, Sockets: inodes})
			return a.Histories, err
		})
		s.onHost.Keep(table)
		return streams, nil
	}
}

// isProtected is network.Ranks.Protected. In the hosts' network the guards of existing connections can only be taken in a
// freeze, so the first one counts.
func isProtected(s *supervisor) bool {
	if s.onHost != nil {
		return guards(&s.spec.Spec) && (s.frozen.Load() || s.kept.Load() != nil)
	}
	return !s.spec.LinkReady && s.kept.Load() != nil
}
