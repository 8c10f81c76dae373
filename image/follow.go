package image

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// An image can be sent while it is written: Follow sends its large page files as they grow, and Prefetch keeps
// them for the Receiver, which checks them against the manifest like any other. The stream is a series of
// frames, each a frameHeader and the next bytes of a file.
type frameHeader struct {
	Name    [40]byte // filled up with zeroes
	Bytes   int64    // a multiple of travelBytes, except at the end of the file
	Backlog int64    // what is written and not sent, these bytes included
}

const (
	// followPause is how long Follow waits when it has caught up with the writer.
	followPause = 10 * time.Millisecond

	// followStart is how long it waits for the writer to begin, who first completes the copy of the memory.
	followStart = time.Minute

	// frameMost bounds a frame in bytes, so that files that grow at the same time take turns.
	frameMost = 32 * travelBytes
)

// Follow sends the image of pod at epoch to w while it is written, and returns when the writer has ended. It
// sends nothing of an image that is complete already, nor files of less than a megabyte.
//
// Expected errors: fs.ErrNotExist if the image is given up or not begun; those of the file system, w and ctx.
func (d *JobDir) Follow(ctx context.Context, epoch job.Epoch, pod job.PodIndex, w io.Writer) error {
	whole := epochName(epoch) + "/" + podName(int(pod))
	growing := epochName(epoch) + "/" + tmpName(podName(int(pod)))
	dir, err := d.awaitWriter(ctx, growing, whole)
	if dir == nil {
		return err
	}
	f := follower{dir: dir, epoch: epoch, files: map[string]*followed{}, w: w}
	defer f.close()
	if f.relay, err = newRelay(hugeFrom); err != nil {
		return err
	}
	defer f.relay.close()
	for {
		ended := !d.has(growing) // first: then all that follows is final
		if ended && !d.has(whole) {
			return fmt.Errorf("follow epoch %d pod %d: it was given up: %w", epoch, pod, fs.ErrNotExist)
		}
		sent, err := f.round(ctx, ended)
		if err == nil && !sent && !ended && !wait.Sleep(ctx, followPause) {
			err = ctx.Err()
		}
		if err != nil || ended && !sent {
			return err
		}
	}
}

func (d *JobDir) has(path string) bool {
	return unix.Fstatat(int(d.dir.Fd()), path, &unix.Stat_t{}, unix.AT_SYMLINK_NOFOLLOW) == nil
}

// awaitWriter opens the directory growing. It returns nil, nil if that has become whole.
func (d *JobDir) awaitWriter(ctx context.Context, growing, whole string) (*os.File, error) {
	for begin := time.Now(); ; {
		dir, err := openDirBeneath(d.dir, growing)
		if !errors.Is(err, fs.ErrNotExist) || time.Since(begin) > followStart {
			return dir, err
		}
		if d.has(whole) {
			return nil, nil //nolint:nilnil // nothing to follow
		}
		if !wait.Sleep(ctx, followPause+time.Since(begin)/8) {
			return nil, ctx.Err()
		}
	}
}

// follower is the state of Follow.
type follower struct {
	dir   *os.File
	epoch job.Epoch
	files map[string]*followed
	relay relay
	w     io.Writer
}

// followed is a file that is being sent.
type followed struct {
	directFile
	sent, size int64
}

func (f *follower) close() {
	for _, file := range f.files {
		_ = file.Close() // read only
	}
	_ = f.dir.Close() // likewise
}

// round sends a frame of each file that has grown, and reports whether there was one. ended says that
// the files have their final sizes.
func (f *follower) round(ctx context.Context, ended bool) (sent bool, _ error) {
	backlog, err := f.look()
	if err != nil {
		return false, err
	}
	for name, file := range f.files {
		h := frameHeader{Bytes: min(file.size-file.sent, frameMost), Backlog: backlog}
		if !ended {
			h.Bytes -= h.Bytes % travelBytes
		}
		if h.Bytes <= 0 {
			continue
		}
		copy(h.Name[:], name)
		if err := binary.Write(f.w, binary.LittleEndian, &h); err != nil {
			return false, err
		}
		part := &io.LimitedReader{R: file, N: h.Bytes}
		if err := f.relay.pass(ctx, part, writeTo(f.w)); err != nil {
			return false, err
		}
		if part.N > 0 {
			return false, fmt.Errorf("%w: %s has shrunk", ErrCorrupt, name)
		}
		file.sent, backlog, sent = file.sent+h.Bytes, backlog-h.Bytes, true
	}
	return sent, nil
}

// look notes the sizes of the epoch's own page files, and returns how much of them is not sent.
func (f *follower) look() (backlog int64, _ error) {
	names, err := listDir(f.dir)
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		var st unix.Stat_t
		if _, _, e, ok := parsePart(name); !ok || e != f.epoch {
			continue
		}
		if err := unix.Fstatat(int(f.dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return 0, fmt.Errorf("stat %s: %w", name, err)
		}
		if st.Size < travelBytes {
			continue
		}
		if f.files[name] == nil {
			file, err := openBeneath(f.dir, name, unix.O_RDONLY, 0)
			if err != nil {
				return 0, err
			}
			f.files[name] = &followed{directFile: directFile{File: file}}
			f.files[name].direct(true)
		}
		f.files[name].size = st.Size
		backlog += st.Size - f.files[name].sent
	}
	return backlog, nil
}
