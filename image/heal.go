package image

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// damage is a file of images of other epochs that a receiver could not share.
type damage struct {
	inode   unix.Stat_t
	certain bool // it has wrong bytes; a disk that failed to read it may recover
}

// Recheck makes the receiver read the files that it shares with other epochs (recheck.go). One that fails is
// received again, and replaced in those epochs too. It is called before File.
func (r *Receiver) Recheck() { r.rechecks = true }

// Spoiled returns the epochs whose images the receiver has set aside, as it found them damaged and could not heal them.
// It is called after Commit or Abort.
func (r *Receiver) Spoiled() []job.Epoch { return r.spoiled }

// noteDamage records why the file name of dir is not shared.
func (r *Receiver) noteDamage(dir *os.File, name string, why error) {
	d := damage{certain: errors.Is(why, ErrCorrupt)}
	if (d.certain || errors.Is(why, unix.EIO)) && unix.Fstatat(int(dir.Fd()), name, &d.inode, unix.AT_SYMLINK_NOFOLLOW) == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.damaged[name] = d
	}
}

// recheckShared gives up those of the linked files that fail their check, so that they are missing again.
func (r *Receiver) recheckShared(ctx context.Context, linked []*pageFile) error {
	for f, why := range recheck(ctx, r.dir, linked, r.id.Epoch) {
		name := f.part.name()
		r.noteDamage(r.dir, name, why)
		if err := unlinkBeneath(r.dir, name, 0); err != nil {
			return err
		}
		r.mu.Lock()
		r.got[name] = false
		r.mu.Unlock()
	}
	return nil
}

// healOthers replaces the damaged files of other epochs by those that have arrived. An image that keeps one is
// set aside, so that it is neither shared nor taken for a copy. r.mu is held.
func (r *Receiver) healOthers() {
	for _, o := range r.others {
		spoiled := false
		for name, d := range r.damaged {
			var st unix.Stat_t
			switch {
			case unix.Fstatat(int(o.dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil, st.Ino != d.inode.Ino:
			case r.got[name] && r.replaceIn(o.dir, name) == nil, !d.certain:
			case r.manifest.dispensable(name) && unlinkBeneath(o.dir, name, 0) == nil:
			default:
				spoiled = true
			}
		}
		if spoiled {
			r.spoiled = append(r.spoiled, o.epoch)
			_ = r.job.SetAside(o.epoch, r.id.Pod) // else the check before its use finds the damage
		}
	}
	clear(r.damaged)
}

// replaceIn puts a link to a file that has arrived in the place of that of another image.
func (r *Receiver) replaceIn(dir *os.File, name string) error {
	if err := unlinkBeneath(dir, partialName(name), 0); err != nil {
		return err
	}
	if err := unix.Linkat(int(r.dir.Fd()), name, int(dir.Fd()), partialName(name), 0); err != nil {
		return err
	}
	return renameBeneath(dir, partialName(name), name, r.step)
}
