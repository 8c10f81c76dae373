// Package hostnet is the network of a pod, whose sockets are in that of its host.
//
// A pod keeps the address of its first host wherever it goes, and its ports whoever else has them. pod-init intercepts
// the calls that name addresses (intercept/netcall), and this package makes them with the real ones. Messages pass
// through no code of ours. The table of the sockets is socket.Hosted.
//
// Supervisors ask each other two things, over connections that the daemons have authenticated (peers.go):
//
//	connect(2)   "where does your port listen?"       so a stranger who has that port gets no connection
//	accept(2)    "did you make this connection?"      so no stranger, and no replaced pod, is accepted
//
// Only the builds in the address book are asked and answered. A call waits while its pod does not answer, as it would
// for a packet that is lost. Where a firewall blocks a port, the connection is made by way of the daemon's (firewall.go).
package hostnet

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/process/socket"
)

// Config is what a Network needs. Self, Book, Peers, Processes and Warn are required.
type Config struct {
	Self       job.PodAddress
	Book       []job.PodAddress
	Hosts      []job.NodeAddresses // job.Spec.FirstHosts
	Peers      podconn.Config
	DaemonPort uint16             // of the podconn.Exchange of every node
	Processes  func() []int       // of the pod
	Servers    []netip.AddrPort   // that are known by this pod's name, and stay where they are
	Private    uint16             // a port at which only the job itself is ever reached
	Named      bool               // the pods have the names of their first hosts
	First      bool               // the processes begin here, and are not rebuilt
	Guards     bool               // as in netcall.Pod
	Guarded    func(pid int) bool // as in socket.HostedConfig
	Warn       func(text string)
	Log        zerolog.Logger
}

// Network serves the socket calls of a pod. Safe for concurrent use.
type Network struct {
	cfg     Config
	sys     *kernel.Sys
	sockets *socket.Hosted
	pod     netcall.Pod
	calls   *netcall.Server
	queues  *socket.Queues
	secret  string              // of connections that are handed off to this pod
	made    chan *podconn.Peers // for Run

	warned, found sync.Map // texts

	mu    sync.Mutex // guards below
	self  job.PodAddress
	book  []job.PodAddress
	link  string
	peers *podconn.Peers   // nil before Connect
	lines map[string]*line // by the MAC of the other pod

	services, used map[uint16]bool // see services.go
	sources        sources
	listeners      listenerCache
	firewall       firewall
}

// New returns the network of a pod. Run has to follow.
//
// Expected errors: EMFILE; that of netnames.CheckLookups.
func New(cfg Config) (n *Network, err error) {
	n = &Network{
		cfg: cfg, sys: kernel.New(nil), secret: rand.Text(), made: make(chan *podconn.Peers, 1),
		pod:  netcall.Pod{Table: netnames.NewTable(cfg.Self, cfg.Book, cfg.Hosts), Self: cfg.Self.IP, Suffix: "." + rand.Text(), Guards: cfg.Guards},
		self: cfg.Self, book: cfg.Book, lines: map[string]*line{}, services: map[uint16]bool{}, used: map[uint16]bool{},
	}
	if err := netnames.CheckLookups(); err != nil {
		return nil, fmt.Errorf("sockets cannot be looked up; have root run modprobe tcp_diag: %w", err)
	}
	if n.calls, err = netcall.NewServer(); err != nil {
		return nil, err
	}
	n.sockets, err = socket.NewHosted(socket.PodConfig{
		Sys: n.sys, Self: cfg.Self.IP, Hosts: n, Processes: cfg.Processes, Guarded: cfg.Guarded, Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	n.queues = &socket.Queues{FindCaller: n.findCaller}
	n.sockets.Datagrams().SetPods(n.pod.Table, n.sendDatagrams)
	n.sockets.UseQueues(n.queues)
	n.sockets.UseNames(n.pod.Table)
	if i := int(cfg.Self.Pod); i < len(cfg.Hosts) { // a job that began in a network namespace has them there
		n.addServices(cfg.Hosts[i].Services)
	}
	return n, nil
}

// Sockets returns the pod's table of sockets.
func (n *Network) Sockets() *socket.Hosted { return n.sockets }

// ForInit returns what pod-init needs.
func (n *Network) ForInit() (*netcall.Pod, *os.File) { return &n.pod, n.calls.File }

// Interface returns the name of the host's interface, after Connect.
func (n *Network) Interface() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.link
}

// Assume gives the network of a standby its addresses.
func (n *Network) Assume(self job.PodAddress, book []job.PodAddress) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.self, n.book = self, book
}

// Connect lets other pods reach this one. It may be repeated.
//
// Expected errors: one that says that the host lacks its address; those of podconn.NewPeers.
func (n *Network) Connect() (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.peers != nil {
		return nil
	}
	if n.link = netnames.FindInterface(n.self.Host); n.link == "" {
		return fmt.Errorf("no network interface has the node's address %v", n.self.Host)
	}
	n.sockets.At(n.self.Host)
	if n.cfg.First && n.self.Host == n.self.IP {
		n.addServices(netnames.Services())
	}
	if n.peers, err = podconn.NewPeers(n.cfg.Peers, n.self, n.book, podconn.Handlers{Call: n.answer, Program: n.receiveHandoff}); err == nil {
		n.made <- n.peers
	}
	return err
}

// Book returns the address book, which the caller must not change.
func (n *Network) Book() []job.PodAddress {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.book
}

// Move takes the new places of the pods, while the processes are frozen for a recovery; an empty book changes none.
func (n *Network) Move(book []job.PodAddress) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(book) == 0 {
		return
	}
	n.firewall.forget()
	if n.book = book; n.peers != nil {
		n.peers.Tell(book)
	}
	for mac, l := range n.lines {
		if !n.knows(mac) {
			l.end()
			delete(n.lines, mac)
		}
	}
}

// knows reports whether the book has a build. Precondition: mu is held.
func (n *Network) knows(mac string) bool {
	return slices.ContainsFunc(n.book, func(a job.PodAddress) bool { return a.MAC == mac })
}

// place returns the addresses of this pod and of all.
func (n *Network) place() (job.PodAddress, []job.PodAddress) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.self, n.book
}

var errUnconnected = errors.New("the pod has no address yet")

// Join implements socket.Hosts.
func (n *Network) Join(ctx context.Context, pod netip.Addr, name string) (int, error) {
	n.mu.Lock()
	peers := n.peers
	n.mu.Unlock()
	if peers == nil {
		return -1, errUnconnected
	}
	return peers.Join(ctx, pod, name)
}

// Run serves pod-init and the other pods until ctx ends.
func (n *Network) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.calls.Serve(ctx, n.serveCall) })
	g.Go(func() error {
		select {
		case peers := <-n.made:
			return peers.Run(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return g.Wait()
}
