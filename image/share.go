package image

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// maxOthers is how many images of other epochs a receiver looks through for
// files that it can share.
const maxOthers = 3

// otherImage is the directory of the pod's image at another epoch.
type otherImage struct {
	epoch job.Epoch
	dir   *os.File
}

// lookAround opens the images that the node has of the same pod at other epochs. It
// ignores failures: what is not found here is received.
func (r *Receiver) lookAround(d *JobDir) {
	if aside, err := openDirBeneath(r.parent, damagedName(r.name)); err == nil {
		r.careful = true
		_ = aside.Close() // read only
	}
	epochs, err := d.Epochs()
	if err != nil {
		return
	}
	slices.SortFunc(epochs, func(a, b EpochInfo) int {
		return cmp.Compare(apart(a.Epoch, r.id.Epoch), apart(b.Epoch, r.id.Epoch))
	})
	for _, e := range epochs {
		if e.Epoch == r.id.Epoch || !slices.Contains(e.Pods, r.id.Pod) || len(r.others) == maxOthers {
			continue
		}
		if dir, err := openDirBeneath(d.dir, epochName(e.Epoch)+"/"+r.name); err == nil {
			r.others = append(r.others, otherImage{e.Epoch, dir})
		}
	}
}

func apart(a, b job.Epoch) job.Epoch { return max(a, b) - min(a, b) }

// shareAll links the files that images of other epochs here share with m: those
// of the same name, size and digest. They were checked when they came. What
// cannot be shared, for whatever reason, is received.
func (r *Receiver) shareAll(ctx context.Context, m *Manifest) error {
	var linked []*pageFile
	defer func() {
		for _, p := range linked {
			_ = p.close() // read only
		}
	}()
	older := func(name string) bool { return m.partOf(name).Epoch != m.Epoch }
	for _, o := range r.others {
		if o.epoch < m.Epoch && !slices.ContainsFunc(r.Missing(), older) {
			continue
		}
		data, err := readBeneath(o.dir, ManifestName, maxManifest)
		if err != nil {
			continue
		}
		other, err := decodeListing(data)
		if err != nil || other.Pod != m.Pod {
			continue
		}
		for name, f := range other.Files {
			r.mu.Lock()
			_, damaged := r.damaged[name]
			settled := r.got[name] || damaged
			r.mu.Unlock()
			if settled || m.Files[name] != f || m.Tails[name] != other.Tails[name] || f.SHA256+f.BLAKE3 == "" {
				continue
			}
			p, err := r.shareOne(ctx, o.dir, name, m)
			if err != nil {
				r.noteDamage(o.dir, name, err)
				continue
			}
			p.openOnDemand(r.dir)
			linked = append(linked, p)
			r.mu.Lock()
			r.got[name], r.linked = true, true
			r.mu.Unlock()
		}
	}
	if !r.rechecks {
		return nil
	}
	return r.recheckShared(ctx, linked)
}

// shareOne links one file after a check of its header and trailer, and returns it open. It checks all of it
// when an image was damaged here, or the file was modified after the image in dir was complete.
func (r *Receiver) shareOne(ctx context.Context, dir *os.File, name string, m *Manifest) (*pageFile, error) {
	p, err := openListed(dir, name, name, m)
	if err != nil {
		return nil, err
	}
	file, err1 := p.f.Stat()
	image, err2 := dir.Stat()
	if err = errors.Join(err1, err2); err == nil && (r.careful || file.ModTime().After(image.ModTime())) {
		err = p.verify(ctx, 1)
	}
	if err == nil {
		err = p.linkTo(dir, r.dir, r.step)
	}
	if err != nil {
		return nil, errors.Join(err, p.close())
	}
	return p, nil
}

// openListed opens the file at path beneath dir as the page file name of a
// checked manifest.
func openListed(dir *os.File, path, name string, m *Manifest) (*pageFile, error) {
	f, err := openBeneath(dir, path, unix.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	part := m.partOf(name)
	return openPageFile(f, part, m.Files[name].Size, m.Tails[name], part.Epoch < m.Epoch)
}
