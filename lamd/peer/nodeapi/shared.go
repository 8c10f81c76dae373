package nodeapi

import (
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// SharedOp is what a node does in a shared directory, one that all nodes see. A process of
// the job's owner does it: every user writes there with that user's own rights only, and no
// daemon waits for a file server.
type SharedOp string

// The ops.
const (
	SharedClaim SharedOp = "claim" // make it the directory of the job's checkpoints, unless it is another's, and keep those in Keep that are whole
	SharedLacks SharedOp = "lacks" // tell how much a save would copy at least
	SharedFits  SharedOp = "fits"  // refuse unless there is room for Size
	SharedSave  SharedOp = "save"  // copy the image of a pod there
	SharedSeal  SharedOp = "seal"  // commit an epoch, then remove all but those in Keep
	SharedLook  SharedOp = "look"  // list what is there
	SharedCheck SharedOp = "check" // read the image of a pod there, whole
	SharedRead  SharedOp = "read"  // send a file of the image of a pod; never asked by another node
	SharedBeat  SharedOp = "beat"  // say that a life of the job goes on, or what follows it
	SharedTake  SharedOp = "take"  // begin a life, once no other goes on
)

// Owner is the user that a process belongs to.
type Owner struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups,omitempty"`
}

// SharedRequest asks a node for an op. All need Op, Dir and Owner.
type SharedRequest struct {
	Op    SharedOp `json:"op"`
	Dir   string   `json:"dir"`
	Owner Owner    `json:"owner"`

	Key    string `json:"key,omitempty"`    // of the job, the same wherever it runs; "" is any: look, check, read
	Life   string `json:"life,omitempty"`   // scheduler.Job.Life: claim, seal, beat, take
	Next   string `json:"next,omitempty"`   // beat: what follows the life; "" = it goes on
	Former string `json:"former,omitempty"` // take: a life that has ended
	Of     string `json:"of,omitempty"`     // take: the life of the images that the job goes on from; "" = they are in Dir

	Job     job.ID        `json:"job,omitempty"`
	Epoch   job.Epoch     `json:"epoch,omitempty"`
	Pod     job.PodIndex  `json:"pod,omitempty"`
	Written job.Written   `json:"written,omitzero"` // save, check
	File    string        `json:"file,omitempty"`   // read
	Commit  *image.Commit `json:"commit,omitempty"` // seal
	Keep    []job.Epoch   `json:"keep,omitempty"`   // what the job can go on from there, as far as the log knows: as Life
	FS      string        `json:"on,omitempty"`     // scheduler.Shared.FS
	Digests bool          `json:"digests,omitempty"`
	Size    int64         `json:"size,omitempty"`  // bytes of an epoch: claim, fits, save, seal, beat
	Last    bool          `json:"last,omitempty"`  // image.Options.Last: claim, fits, save
	Yield   bool          `json:"yield,omitempty"` // claim, seal, beat: epochs before the newest go if room is short

	Files  journal.Config `json:"files,omitzero"`   // claim, save: the journals by which the job's files are rolled back
	Images string         `json:"images,omitempty"` // where this node has the images of the job; it says so itself
	Link   bool           `json:"link,omitempty"`   // claim, save: Images is likely to be on the file system of Dir, so hard links are tried first; likewise
}

// SharedReply answers a SharedRequest.
type SharedReply struct {
	Epochs  []job.Epoch `json:"epochs,omitempty"`  // claim: those that are whole, ascending
	Held    []HeldEpoch `json:"held,omitempty"`    // look: the same, with what is known of them
	Bytes   int64       `json:"bytes,omitempty"`   // save: how much was copied; the rest was there. lacks: how much would be
	Damaged string      `json:"damaged,omitempty"` // check: "" for an intact image
	Taken   bool        `json:"taken,omitempty"`   // beat: another life began
	Tight   bool        `json:"tight,omitempty"`   // claim: there is no room for Size
	FS      string      `json:"on,omitempty"`      // claim, look: scheduler.Shared.FS

	CPU time.Duration `json:"cpu_ns,omitempty"` // that the owner's process has used
}
