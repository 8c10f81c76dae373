package nodeapi

import (
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
)

// KillRequest asks for the end of a pod built in an incarnation up to UpTo.
type KillRequest struct {
	Job   job.ID          `json:"job"`
	Pod   job.PodIndex    `json:"pod"`
	UpTo  job.Incarnation `json:"up_to"`
	Drain bool            `json:"drain"`
	Final bool            `json:"final,omitempty"` // the job will not be continued from any image
}

// SealRequest asks a holder for the COMMITTED record of an epoch.
type SealRequest struct {
	Commit image.Commit `json:"commit"`
}

// DropRequest lets a node delete an epoch's files; Epoch 0 means all.
type DropRequest struct {
	Job      job.ID    `json:"job"`
	Epoch    job.Epoch `json:"epoch"`
	Finished bool      `json:"finished,omitempty"` // ended by itself: its files are never rolled back, wherever it is stored
}

// CopyRequest asks a node to hold a pod's image, fetched from one of From: nodes, or shared
// directories.
type CopyRequest struct {
	Job     job.ID       `json:"job"`
	Epoch   job.Epoch    `json:"epoch"`
	Pod     job.PodIndex `json:"pod"`
	From    []job.NodeID `json:"from"`
	Written job.Written  `json:"written"`
	Urgent  bool         `json:"urgent"`
	Digests bool         `json:"digests,omitempty"` // the image is compared with its digests, not only its XXH3s
	Owner
}

// PrefetchBytes is the memory of a pod from which a PrefetchRequest saves more time than it costs.
const PrefetchBytes = 64 << 20

// PrefetchRequest asks a node to receive the pages of an image while From writes them. A CopyRequest follows.
type PrefetchRequest struct {
	Job   job.ID       `json:"job"`
	Epoch job.Epoch    `json:"epoch"`
	Pod   job.PodIndex `json:"pod"`
	From  job.NodeID   `json:"from"`
	Owner
}

// CopyReply answers a CopyRequest that was carried out, with success or not.
type CopyReply struct {
	// Damaged are the nodes of From that do not have the image intact; each
	// looked at its own copy again before it was listed.
	Damaged []job.NodeID `json:"damaged,omitempty"`
	// Failed says why there is no intact image here, "" when there is one.
	Failed string `json:"failed,omitempty"`
	// Full says that this node has no room for it.
	Full bool `json:"full,omitempty"`
	// Spoiled are other epochs whose image of the pod this node has found damaged, and no longer holds.
	Spoiled []job.Epoch `json:"spoiled,omitempty"`
}

// Hopeless reports whether the copy failed because no node has it.
func (c *CopyReply) Hopeless(r CopyRequest) bool {
	return c.Failed != "" && !slices.ContainsFunc(r.From, func(n job.NodeID) bool { return !slices.Contains(c.Damaged, n) })
}

// CheckRequest asks a node to read its copy of an image again, whole.
type CheckRequest struct {
	Job     job.ID       `json:"job"`
	Epoch   job.Epoch    `json:"epoch"`
	Pod     job.PodIndex `json:"pod"`
	Written job.Written  `json:"written"`
	Digests bool         `json:"digests,omitempty"`
}

// Check is what this node is asked to look at before it uses the image.
func (r CopyRequest) Check() CheckRequest {
	return CheckRequest{Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, Written: r.Written, Digests: r.Digests}
}

// CheckReply answers a CheckRequest; Damaged is "" for an intact image.
type CheckReply struct {
	Damaged string `json:"damaged,omitempty"`
}

// HeldEpoch is what a node's store has of a committed epoch.
type HeldEpoch struct {
	Commit image.Commit            `json:"commit"`
	Pods   map[job.PodIndex]string `json:"pods"`  // digest of each image held here
	Last   job.Epoch               `json:"last"`  // newest number of the job that was ever used here
	Stdio  []image.StdioCount      `json:"stdio"` // how far the ranks of these images had come
	UID    uint32                  `json:"uid"`   // owner of the job's directory in the store
	GID    uint32                  `json:"gid"`

	// RecordSum identifies Commit.Pods and Commit.Record if they were left out, which the query "brief" asks for.
	RecordSum string `json:"record_sum,omitempty"`
}

// PodReport is what a daemon tells the leader of a pod on its node.
type PodReport struct {
	Node  job.NodeID      `json:"node"`
	Job   job.ID          `json:"job"`
	Pod   job.PodIndex    `json:"pod"`
	Built job.Incarnation `json:"built"`          // incarnation in which the pod was built
	Gone  bool            `json:"gone,omitempty"` // no process of the pod is left
	Event *podapi.Event   `json:"event,omitempty"`
}

// BarrierAnswer is the leader's answer to an arrival at a PMI barrier.
type BarrierAnswer struct {
	podapi.BarrierReply
	Sent string `json:"sent,omitempty"` // in place of Puts: the name of the Exchange that the node has for the pod
}

// LeaseAsk asks the leader to renew the leases of a node's pods.
type LeaseAsk struct {
	Node job.NodeID `json:"node"`
	Boot job.Boot   `json:"boot"`
	Pods []PodKey   `json:"pods"`

	Stuck bool `json:"stuck,omitempty"` // the disk of the node's log does not take writes: it cannot vote

	Readings []meter.Reading `json:"readings,omitempty"` // progress of the node and its pods
	Standbys []PodKey        `json:"standbys,omitempty"` // pods on standby, with the incarnation that each waits for
}

// LeaseGrant lists the pods whose leases are renewed; the others run out. Stale pods no
// longer belong on the node and are ended: that is how the pods of ended and moved jobs die
// on nodes that could not be reached.
type LeaseGrant struct {
	Term    uint64      `json:"term"` // of the leader
	Headers []PodHeader `json:"headers"`
	Waiting []PodHeader `json:"waiting,omitempty"` // get no lease now, and shall wait for one
	Stale   []PodKey    `json:"stale"`

	Unwanted []PodKey `json:"unwanted,omitempty"` // standbys to be ended
	Lull     bool     `json:"lull,omitempty"`     // the cluster has no job, and no evidence against this node
}

// PodHeader is the header of a lease, and for which pod of the job it is.
type PodHeader struct {
	podapi.Header
	Pod job.PodIndex `json:"pod"`

	Progress uint64 `json:"progress,omitempty"` // as in podapi.Lease
}

// ID names the pod.
func (h PodHeader) ID() job.PodID { return job.PodID{Job: h.Job, Pod: h.Pod} }

// PodKey names a supervisor of a node.
type PodKey struct {
	Job   job.ID          `json:"job"`
	Pod   job.PodIndex    `json:"pod"`
	Built job.Incarnation `json:"built"`
}

// ID names the pod.
func (k PodKey) ID() job.PodID { return job.PodID{Job: k.Job, Pod: k.Pod} }
