package lamd

import (
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
)

// GossipPort is the default port for gossip.
//
// Deprecated: Use membership.DefaultPort.
const GossipPort = membership.DefaultPort

// RaftPort is the default port for the replicated log.
//
// Deprecated: Use scheduler.Port.
const RaftPort = scheduler.Port

// HTTPPort is the default port for requests between daemons.
//
// Deprecated: Use nodeapi.Port.
const HTTPPort = nodeapi.Port
