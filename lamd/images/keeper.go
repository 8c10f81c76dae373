// Package images keeps the images of pods that a node holds. Other nodes and the
// leader ask for them over the node API: to take one from another node (copy.go), to
// read one again, to seal an epoch that the log committed, to drop what is not needed
// any more (serve.go). What a node missed is swept (sweep.go), and superseded
// epochs go early when room is short (room.go). Shared directories are
// read and written by processes that run as the job's owner (shared.go, owner.go). Stores on one
// shared file system pass images by hard links (link.go).
//
// A job is restarted from the images in the stores of all nodes together (Stores,
// assemble.go).
package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/keylock"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Peers asks other nodes.
type Peers interface {
	Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error
	Open(ctx context.Context, node job.NodeID, path string) (io.ReadCloser, error)
}

// Keeper has the images of a node. It is safe for concurrent use.
type Keeper struct {
	Exe    string       // program with OwnerMain, default /proc/self/exe. Set before use
	Memory image.Memory // what images may take where they are in memory; nil for all. Likewise
	Board  *meter.Board // gets the progress of copies; may be nil. Likewise

	// Idle reports whether no rank wants the cores and the memory of this machine. Copies stay
	// in the page cache then, as a recovery is likely to read them here. nil: never. Likewise.
	Idle func() bool
	// Checked reports whether a pod on standby has read and checked the memory of an image, so that a recovery
	// need not read it again. nil: never. Likewise.
	Checked func(ctx context.Context, id job.PodID, digest string) bool

	self  job.NodeID
	dir   string // of all jobs
	store *image.Store
	peers Peers
	log   zerolog.Logger

	common string // holds the stores of all nodes; "" if each has its own disk

	// owner carries out a request with the rights of a job's owner, and returns the answer.
	owner func(context.Context, nodeapi.SharedRequest) (io.ReadCloser, error)

	copies   nodeapi.Joined[nodeapi.CopyRequest, nodeapi.CopyReply]
	copying  keylock.Locks[imageKey] // a repeated copy waits for the first one
	beating  keylock.Locks[job.ID]   // a hung file server blocks one process per job, not one per beat
	removing keylock.Locks[job.ID]   // a repeated drop of a whole job waits for the first one
	dropping sync.Mutex              // held while images are deleted

	prefetched prefetches
	sealed     chan struct{} // capacity 1: an epoch was sealed
}

// imageKey names a pod's image.
type imageKey struct {
	job   job.ID
	epoch job.Epoch
	pod   job.PodIndex
}

// Open opens the images of node self below its state directory. The caller calls
// Close.
//
// Expected errors: those of the file system.
func Open(self job.NodeID, stateDir string, peers Peers, log zerolog.Logger) (*Keeper, error) {
	store, err := image.OpenStore(stateDir)
	if err != nil {
		return nil, err
	}
	k := &Keeper{self: self, dir: jobsDir(stateDir), store: store, peers: peers, log: log, sealed: make(chan struct{}, 1)}
	k.owner = k.asOwner
	return k, nil
}

func jobsDir(stateDir string) string { return filepath.Join(stateDir, "jobs") }

// Close releases what Open opened.
func (k *Keeper) Close() error { return k.store.Close() }

// Routes registers what other nodes ask for.
func (k *Keeper) Routes(mux *http.ServeMux) {
	nodeapi.Answer(mux, "POST /v1/node/copy", k.Copy)
	nodeapi.Handle(mux, "POST /v1/node/prefetch", k.Prefetch)
	nodeapi.Answer(mux, "POST /v1/node/check", k.Check)
	nodeapi.Handle(mux, "POST /v1/node/seal", k.Seal)
	nodeapi.Handle(mux, "POST /v1/node/drop", k.Drop)
	nodeapi.Answer(mux, "POST /v1/node/shared", k.Shared)
	mux.HandleFunc("GET /v1/images/{job}/{epoch}/{pod}/{file}", k.serveImage)
	mux.HandleFunc("GET /v1/images/{job}/{epoch}/{pod}", k.serveGrowing)
	mux.HandleFunc("GET /v1/node/images", k.serveInventory)
	mux.HandleFunc("GET /v1/node/images/{job}", k.held)
}

// Dir is the directory of a job's images.
func (k *Keeper) Dir(id job.ID) string { return filepath.Join(k.dir, id.String()) }

// Space returns what images may still take here.
//
// Expected errors: those of the file system.
func (k *Keeper) Space() (image.Space, error) { return k.store.Space(k.Memory) }

// LastJob returns the highest number of a job that has images here.
func (k *Keeper) LastJob() (job.ID, error) {
	entries, err := os.ReadDir(k.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("image store: %w", err)
	}
	var last job.ID
	for _, e := range entries {
		if id, err := job.ParseID(e.Name()); err == nil {
			last = max(last, id)
		}
	}
	return last, nil
}
