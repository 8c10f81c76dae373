package replay

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// Bounds of the copies, in bytes.
const (
	maxCopy       = 64 << 20  // of a file
	copyBudget    = 256 << 20 // of a job
	suspendBudget = 1 << 30   // in addition, between runs
	smallFile     = 1 << 20   // is copied even if it is no result
	smallReserve  = 32 << 20  // of the budget, for those
	copyChunk     = 16 << 20
)

const copiesName = "copies"

func (h *History) copyPath(sum string) string { return filepath.Join(h.call.Store, copiesName, sum) }

// sumOf identifies the first bytes of a file; "" if they cannot be read.
func sumOf(path string, size int64) string {
	if now := filever.At(path, size, image.Summer(context.Background(), false)); now.Err == nil && now.Size >= size {
		return fmt.Sprintf("%d-%s", size, now.Sum)
	}
	return ""
}

// isPrefixOf reports whether the file at path, in state now, begins with the contents of v.
func (v *version) isPrefixOf(path string, now state) bool {
	return now.regular() && v.Sum != "" && now.Size >= v.Size && sumOf(path, v.Size) == v.Sum
}

// matches reports whether the file at path, in state now, has the contents of v.
func (v *version) matches(path string, now state) bool {
	return now.same(v.state) || now.Size == v.Size && v.isPrefixOf(path, now)
}

// copies returns the sizes of the copies that the history names.
func (h *History) copies() map[string]int64 {
	all := map[string]int64{}
	for _, f := range h.files {
		for _, v := range f.Versions {
			if v.Sum != "" {
				all[v.Sum] = v.Size
			}
		}
	}
	return all
}

// copyLatest copies the latest versions, smallest first, as far as time and space allow. A failed copy is no
// error: the file becomes a conflict if it is ever needed.
func (h *History) copyLatest(ctx context.Context, largest, budget int64) {
	ctx, cancel := context.WithTimeout(ctx, h.call.CopyTime)
	defer cancel()
	for _, size := range h.copies() {
		budget -= size
	}
	var fs unix.Statfs_t
	if unix.Statfs(h.call.Store, &fs) == nil && fs.Blocks > 0 {
		budget = min(budget, int64(fs.Bavail)*fs.Bsize/4)
	}
	files := h.sorted()
	slices.SortStableFunc(files, func(a, b *file) int { return cmp.Compare(a.latest().Size, b.latest().Size) })
	for _, f := range files {
		v := f.latest()
		if !v.regular() || v.Sum != "" || ctx.Err() != nil {
			continue
		}
		if v.Size <= min(smallFile, budget) || v.Size <= min(largest, budget-smallReserve) && f.writtenBy(byProgram, byScript) {
			v.Sum = h.copy(ctx, cmp.Or(string(f.Pin), string(f.Path)), v.state)
			budget -= v.Size
		}
	}
}

// copy stores a file that is in state s, and returns the name of the copy or "". Copies are not synced, but verified
// before use.
func (h *History) copy(ctx context.Context, path string, s state) string {
	unchanged := func() bool {
		now, err := examine(path)
		return err == nil && now.same(s)
	}
	temp := h.copyPath("new")
	if !unchanged() || overwrite(ctx, temp, path, s.Size) != nil || !unchanged() {
		return ""
	}
	sum := sumOf(temp, s.Size)
	if os.Rename(temp, h.copyPath(sum)) != nil {
		return ""
	}
	return sum
}

// overwrite gives the file at to the first bytes of another one, with its holes. It keeps its inode.
func overwrite(ctx context.Context, to, from string, size int64) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	err = filesys.EachExtent(int(src.Fd()), 0, size, func(at, end int64) (err error) {
		for ; at < end && err == nil; at += copyChunk {
			n := min(copyChunk, end-at)
			_, err = io.CopyN(io.NewOffsetWriter(dst, at), io.NewSectionReader(src, at, n), n)
			err = cmp.Or(err, ctx.Err())
		}
		return err
	})
	return errors.Join(err, dst.Truncate(size), dst.Close())
}

func (h *History) pruneCopies() error {
	needed := h.copies()
	entries, err := os.ReadDir(h.copyPath(""))
	for _, e := range entries {
		if _, ok := needed[e.Name()]; !ok {
			err = errors.Join(err, os.Remove(h.copyPath(e.Name())))
		}
	}
	return err
}

// pin gives each result a second name. That protects it from rm and mv at any size, and preserves the inode by
// which checkpoints and journals know it. Tools such as gzip refuse such files, so pins exist only between runs.
func (h *History) pin() {
	if h.call.ByHand {
		return
	}
	ctimes := map[uint64]int64{} // by inode, which may have several names
	for path, f := range h.files {
		v := f.latest()
		if f.Pin != nil || !v.regular() || h.is(f.Step, running) || !f.writtenBy(byProgram) && (!f.writtenBy(byScript) || h.shared(f)) {
			continue
		}
		now, err := examine(path)
		if err != nil || !now.same(v.state) {
			continue
		}
		if _, linked := ctimes[now.Inode]; !linked {
			ctimes[now.Inode] = now.changed
		}
		for _, dir := range h.pinDirs(path) {
			pin := filepath.Join(dir, rand.Text())
			if _ = os.Mkdir(dir, 0o700); os.Link(path, pin) == nil {
				f.Pin, f.Ctime, v.Mode = []byte(pin), ctimes[now.Inode], now.Mode
				break
			}
			_ = os.Remove(dir) // if it is empty
		}
	}
}

// pinDirs lists the places for the pin of a file, one of which should be on its file system.
func (h *History) pinDirs(path string) []string {
	top := filepath.Dir(path)
	for _, dir := range h.dirs {
		if job.Within(top, []string{dir}) {
			top = dir
		}
	}
	own := filepath.Join(h.call.Store, "pins")
	if filesys.KindAt(top).Local() && (!filesys.KindAt(h.call.Store).Local() || job.Within(top, []string{"/tmp", "/var/tmp", "/dev/shm"})) {
		return []string{own} // nothing is left behind on the disk of a node
	}
	name := fmt.Sprintf(".lampause.pins-%.8x", sha256.Sum256(h.rec.Store))
	return []string{own, filepath.Join(filepath.Dir(top), name), filepath.Join(top, name)}
}

// lockUncopied makes a program's files read-only if they have no copy and the script is known to write to them.
func (h *History) lockUncopied() {
	for _, f := range h.files {
		v := f.latest()
		if f.Pin != nil && v.Sum == "" && v.By == byProgram && !f.Output && !f.Locked && f.writtenBy(byPrelude, byScript) {
			f.Locked = unix.Chmod(string(f.Pin), v.Mode&0o7555) == nil
			h.Notes = append(h.Notes, fmt.Sprintf("%s is too large to copy, and read-only until the job resumes, as the script would overwrite it; lam sbatch avoids that", f.Path))
		}
	}
}

// keepLatest saves the latest version of a rewound file beside it. A script that ends among its repeated lines leaves
// that version nowhere else. The file itself may have a new user by now, and stays as it is.
func (f *file) keepLatest(store string) error {
	path, v := string(f.Path), f.latest()
	if now, err := examine(path); err != nil || !v.regular() || v.matches(path, now) {
		return err
	}
	to := path + ".latest-" + strings.ToLower(rand.Text()[:8])
	var err error
	if pin, ok := f.pinned(v); ok && pin.same(v.state) {
		err = os.Link(string(f.Pin), to)
	} else if v.Sum != "" {
		if err = overwrite(context.Background(), to, filepath.Join(store, copiesName, v.Sum), v.Size); err != nil {
			_ = os.Remove(to) // it is incomplete
		}
	}
	if errors.Is(err, os.ErrNotExist) { // the user has removed the directory
		return nil
	}
	return err
}

// release undoes pin, lockUncopied and Withhold.
func (f *file) release() {
	f.giveBack()
	if pin := string(f.Pin); pin != "" {
		if f.Locked {
			_ = unix.Chmod(pin, f.latest().Mode&0o7777) // it may be gone
		}
		_, _ = os.Remove(pin), os.Remove(filepath.Dir(pin))
	}
	f.Pin, f.Ctime, f.Locked = nil, 0, false
}

// pinned returns the state of the pinned file, if that is the inode of v.
func (f *file) pinned(v *version) (s state, ok bool) {
	if f.Pin == nil || v != f.latest() {
		return s, false
	}
	s, err := examine(string(f.Pin))
	return s, err == nil && s.regular()
}
