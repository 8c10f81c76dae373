package hosts

import (
	"encoding/json"
	"net/netip"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

// Protocol is the version of what booting command and agents say to each other.
const Protocol = 1

// What an agent is asked to do. Each request has one answer.
const (
	doLook    = "look"    // lookOrder -> Facts
	doExamine = "examine" // examineOrder -> []doctor.Result
	doTry     = "try"     // trial.Order -> trial.Answer
	doFabric  = "fabric"  // fabriccheck.Order -> fabriccheck.Answer
	doListen  = "listen"  // listenOrder -> nothing
	doReach   = "reach"   // reachOrder -> []unreached
	doMeasure = "measure" // netip.AddrPort, where another agent listens -> job.Speed
	doStart   = "start"   // local.HostConfig -> job.Boot
	doNodes   = "nodes"   // nothing -> []control.Node
	doDrain   = "drain"   // drainOrder -> []control.Node
	doHalt    = "halt"    // haltOrder -> local.Halted, of a node that an earlier agent left
	doKeep    = "keep"    // nothing -> nothing; the agent ends
	doHeir    = "heir"    // Heir -> nothing
	doFail    = "fail"    // no answer: the agent kills the node that it holds, and ends
	doEnd     = "end"     // the agent answers at once; then it ends, and the node that it holds
)

// request is a line that the booting command writes, answer the one that comes back.
type request struct {
	Do   string          `json:"do"`
	With json.RawMessage `json:"with,omitempty"`
}

type answer struct {
	Lam   int             `json:"lam"` // Protocol; what a shell prints at its start has none
	Error *apierror.Error `json:"error,omitempty"`
	Out   json.RawMessage `json:"out,omitempty"`
	Told  bool            `json:"told,omitempty"` // unsolicited: the batch system wants the held node to end
}

// lookOrder has the caller's settings, which a launcher does not pass on.
type lookOrder struct {
	RuntimeDir string `json:"runtime_dir,omitempty"`
	StateDir   string `json:"state_dir,omitempty"`
	Movable    bool   `json:"movable,omitempty"` // others may take the place of those that are taken or full

	Stalled []string `json:"stalled,omitempty"` // Heir.Silent, for a boot that does not go on
	Rota    rota     `json:"rota,omitzero"`
}

// haltOrder is for directories that look returned.
type haltOrder struct {
	paths.Dirs
	control.Halt
}

// Facts are what a host says of itself.
type Facts struct {
	Version string `json:"version"`
	Machine
	Kernel  string `json:"kernel"` // its release
	UID     int    `json:"uid"`
	ClockMS int64  `json:"clock_ms"`
	Cores   int    `json:"cores"`
	Links   []Link `json:"links"`
	Lamd    string `json:"lamd"`
	paths.Dirs
	FreeBytes uint64       `json:"free_bytes"` // where the state is
	RDMA      []string     `json:"rdma,omitempty"`
	Notes     []string     `json:"notes,omitempty"`
	Offers    *job.Machine `json:"offers"`            // to programs
	Cluster   string       `json:"cluster,omitempty"` // ID of the cluster that the host is a node of
}

// Machine identifies a machine.
type Machine struct {
	Hostname string `json:"hostname"`
	BootID   string `json:"boot_id"` // the same for those that share a kernel
}

// Link is an address of a host.
type Link struct {
	Name   string       `json:"name"`
	Prefix netip.Prefix `json:"prefix"`
	Mbits  int          `json:"mbits,omitempty"` // what the link says of its speed
}

// listenOrder has an agent answer on the ports of a daemon, so that the others can try to
// reach it before the daemon exists. Word identifies the boot.
type listenOrder struct {
	Addr  netip.Addr `json:"addr"`
	Word  string     `json:"word"`
	Ports portList   `json:"ports"`
}

// portList has the ports that the daemons of two hosts need between them.
type portList struct {
	TCP []int `json:"tcp"`
	UDP []int `json:"udp"`

	// Kept is a UDP port that the agent has for as long as it holds the node, 0 for none. A boot that
	// wants the other ports needs this one too, and so cannot take them while the daemon is down.
	Kept int `json:"kept,omitempty"`
}

// reachOrder has an agent try the ports of other hosts: where agents listen, and where
// daemons run, which do not answer with the word.
type reachOrder struct {
	Word    string       `json:"word"`
	Ports   portList     `json:"ports"`
	Others  []local.Node `json:"others"`
	Daemons []local.Node `json:"daemons,omitempty"`
}

// unreached is a port that did not answer.
type unreached struct {
	Node job.NodeID `json:"node"`
	Port string     `json:"port"` // such as tcp 7946
	Why  string     `json:"why"`
}
