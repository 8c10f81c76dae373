package hostnet

import (
	"maps"
	"net/netip"
	"slices"
)

// Services returns the ports at which the job may reach other programs: those that listened on this pod's first host when
// the job began, and later ones of its owner that it has used there. An epoch holds them.
func (n *Network) Services() []uint16 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Sorted(maps.Keys(n.services))
}

// AddServices takes the Services of an epoch.
func (n *Network) AddServices(ports []uint16) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addServices(ports)
}

// addServices requires that mu is held.
func (n *Network) addServices(ports []uint16) {
	for _, port := range ports {
		n.services[port] = true
	}
	delete(n.services, n.cfg.Private)
}

// reaches reports whether a connection may go to another program at an address of this pod. foreign is that of
// socket.Hosted.Resolve, which sees only the present host: the services of the first one stay there.
func (n *Network) reaches(to netip.AddrPort, foreign bool) bool {
	a, port := to.Addr(), to.Port()
	// Under a node's own name, an early client of a batch job is more likely to find another job than its owner's server.
	late := foreign && !a.IsLoopback() && (a != n.pod.Self || !n.cfg.Named) && n.sockets.IsOwners(to)
	n.mu.Lock()
	defer n.mu.Unlock()
	if late {
		n.addServices([]uint16{port})
	}
	reached := n.services[port] && (foreign || n.self.Host != n.self.IP)
	if a.IsLoopback() {
		reached = foreign && port != n.cfg.Private
	}
	if reached && foreign {
		n.used[port] = true
	}
	return reached
}

// bind gives a TCP socket any port that the job does not use, except that of a service that the job has reached on this host.
func (n *Network) bind(fd int, at netip.AddrPort) error {
	n.mu.Lock()
	service := n.used[at.Port()]
	n.mu.Unlock()
	err := n.sockets.Bind(fd, at, !service)
	if err == nil {
		n.mu.Lock()
		delete(n.services, at.Port())
		delete(n.used, at.Port())
		n.mu.Unlock()
	}
	return err
}
