package nodeapi

import (
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
)

// PortUse returns what a daemon with the default ports uses a port for, "" if the port is
// free for other uses.
func PortUse(port int) string {
	switch port {
	case membership.DefaultPort:
		return "gossip"
	case scheduler.Port:
		return "the log of the cluster"
	case Port:
		return "what daemons ask each other"
	case podconn.Port:
		return "the connections of pods"
	}
	return ""
}
