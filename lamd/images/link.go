package images

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// OpenCommon is Open for a node whose store is beside those of the other nodes, in the directory common on a shared
// file system. An image is then written once, and all other holders have hard links to its files. If common is ""
// or cannot be used, the node falls back to its state directory.
//
// Expected errors: as Open.
func OpenCommon(self job.NodeID, common, stateDir string, peers Peers, log zerolog.Logger) (*Keeper, error) {
	if common == "" {
		return Open(self, stateDir, peers, log)
	}
	own := filepath.Join(common, string(self))
	if err := os.Mkdir(own, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		log.Warn().Err(err).Msg("images are kept in the state directory")
		return Open(self, stateDir, peers, log)
	}
	k, err := Open(self, own, peers, log)
	if err == nil {
		k.common = common
	}
	return k, err
}

// links reports whether this node tries hard links before it copies an image of a job. It reaches into other
// stores and shared directories itself then, so the job must be of its own user.
func (k *Keeper) links(o nodeapi.Owner) bool { return k.common != "" && int(o.UID) == os.Geteuid() }

// link gives dir the image that r asks for, if a holder has it on the same file system.
func (k *Keeper) link(ctx context.Context, dir *image.JobDir, r nodeapi.CopyRequest) {
	for _, holder := range r.From {
		path := string(holder)
		if !holder.Shared() {
			path = filepath.Join(jobsDir(filepath.Join(k.common, path)), r.Job.String())
		}
		from, err := image.OpenJob(path, r.Job)
		if err == nil {
			err = errors.Join(from.Link(ctx, dir, r.Epoch, r.Pod, r.Written), from.Close())
		}
		if err == nil {
			return
		}
		k.log.Info().Err(err).Str("from", string(holder)).Msg("image not linked")
	}
}
