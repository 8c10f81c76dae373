package scale

import "time"

// Model is what the surroundings of the cores cost.
type Model struct {
	// Assumptions about real hosts.
	LatencyUS float64 `json:"latency_us"` // one way
	Gbits     float64 `json:"gbit_s"`     // of a host's link, in each direction
	Cores     int     `json:"cores"`      // on which a host works on requests at the same time

	// Assumptions about the job.
	Ranks    int `json:"ranks,omitempty"`     // on each node, as far as job.MaxRanks allows; 0 = 1
	PutBytes int `json:"put_bytes,omitempty"` // of the address that a rank publishes through PMI; 0 = it does not use PMI
	Peers    int `json:"peers,omitempty"`     // ranks of other nodes to which each of Ranks is connected, also beyond job.MaxRanks

	// Shared says that all nodes are in one machine, and have its Cores together.
	Shared bool `json:"shared,omitempty"`

	// Measured.
	MessageUS  float64 `json:"message_us"`  // processor time of a message, at each of its ends
	ByteNS     float64 `json:"byte_ns"`     // ... and of each byte of JSON in it
	ImageBytes int     `json:"image_bytes"` // what a pod writes at a checkpoint, and a replica gets

	Pairing PairingCost `json:"pairing,omitzero"`

	// Fitted: by podapi.Op, and "log", "start", "replica" and "stage".
	Work map[string]Cost `json:"work"`
}

// Cost is what a node takes for a request.
type Cost struct {
	CPUMS  float64 `json:"cpu_ms"`  // on a core, which others have to wait for
	WaitMS float64 `json:"wait_ms"` // beyond that
}

// The work that is no op of a pod.
const (
	workLog     = "log"     // an entry becomes durable, or a COMMITTED record
	workStart   = "start"   // a pod is built
	workReplica = "replica" // a node stores the image of another one
	workStage   = "stage"   // a spare checks an image
)

// local returns the model for nodes that are all in one machine, which has no network to speak of.
func (m Model) local(cores int) Model {
	m.Shared, m.Cores, m.LatencyUS, m.Gbits = true, cores, 0, 0
	m.Ranks, m.PutBytes, m.Peers = 0, 0, 0 // as in the measured job
	return m
}

// Figures are times in milliseconds, measured or simulated. They have the names that the event
// checkpoint.committed and the bill of a recovery give them, and those below.
type Figures map[string]float64

// What reports show of Figures.
const (
	Launch   = "launch"   // from the submission until all pods run; simulated only
	Exchange = "exchange" // from there until all have the ranks' addresses; simulated only
	Lease    = "lease"    // the slowest request for a lease, in the whole story; simulated only
	Barrier  = "copy"     // a call to all pods and their answers: capture-recv, in which these only sum their connections
	Pair     = "pair"     // pods exchange the marks of their connections; simulated only
	Stall    = "stall"    // ranks are frozen for a checkpoint
	Commit   = "commit"   // from the request for a checkpoint until it is in the log
	Sealed   = "sealed"   // ... until all nodes know that, and older epochs are dropped; simulated only
	Detect   = "detect"   // from the loss of a node until it is in the log
	Recovery = "recovery" // from there until all ranks go on, without the wait for the fence
)

// figuresOf picks the figures out of what the conductor says of a checkpoint and a recovery.
// Both have parts of the same names that mean different things.
func figuresOf(committed map[string]any, bill map[string]float64) Figures {
	f := Figures{Recovery: bill["total"] - bill["agree"] - bill["fence"]}
	for _, name := range []string{"freeze", "capture", Barrier, "resume", Stall, "pod", "write"} {
		f[name], _ = committed[name+"_ms"].(float64)
	}
	f["replica"] = f["write"] - f["pod"] // of all ops, writing takes a pod longest
	for _, name := range []string{"agree", "stop", "start", "stage", "fence", "files", "rollback", "restore", "release"} {
		f[name] = bill[name]
	}
	return f
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func duration(n float64, unit time.Duration) time.Duration { return time.Duration(n * float64(unit)) }
