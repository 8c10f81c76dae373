package image

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

const mb = 1 << 20

// withQuota returns a gauge of d under a quota of 200 MB, of which free was left while d was empty.
func withQuota(d *JobDir, free *int64) gauge {
	return gauge{d.dir, func() (quota.Room, error) {
		return quota.Room{Bytes: quota.Limit{Free: *free - progtest.Room(d.Path()), All: 200 * mb}, Files: quota.None()}, nil
	}}
}

func TestPlan(t *testing.T) {
	const reserve = 10 * mb
	noise, text := make([]byte, 12*mb), bytes.Repeat([]byte("text"), 3*mb)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	for name, c := range map[string]struct {
		mem    []byte
		free   int64
		o      Options
		reads  bool // ahead
		refuse string
	}{
		"fits":           {mem: noise, free: reserve + 13*mb},
		"in the reserve": {mem: noise, free: reserve + 6*mb, reads: true, refuse: "12.6MB needed, room for 6.3MB"},
		"the last":       {mem: noise, free: reserve + 6*mb, o: Options{Last: true}},
		"not even that":  {mem: noise, free: 6 * mb, o: Options{Last: true}, reads: true, refuse: "12.6MB needed"},
		"with others":    {mem: noise, free: reserve + 25*mb, o: Options{Own: 24 * mb, Others: 24 * mb}},
		"not for all":    {mem: noise, free: reserve + 13*mb, o: Options{Own: 24 * mb, Others: 24 * mb}, reads: true, refuse: "25.2MB needed"},
		"zeroes":         {mem: slices.Concat(noise[:mb], make([]byte, 20*mb), noise[:mb]), free: reserve + 3*mb, reads: true},
		"compressed":     {mem: text, free: reserve + mb, o: Options{Compression: CompressS2}, reads: true},
		"incompressible": {mem: noise, free: reserve + mb, o: Options{Compression: CompressS2}, reads: true, refuse: "12.6MB needed"},
	} {
		t.Run(name, func(t *testing.T) {
			d, read := testDir(t), false
			c.o.Modest = true
			w, err := d.Create(testID, c.o)
			formattest.Must(t, err)
			defer func() { formattest.Must(t, w.Abort()) }()
			w.room = withQuota(d, &c.free)
			err = w.Plan(int64(len(c.mem)), func(see func([]byte) error) (err error) {
				for piece := range slices.Chunk(c.mem, mb) {
					if read = true; err == nil {
						err = see(piece)
					}
				}
				return err
			})
			if read != c.reads {
				t.Errorf("the memory was read ahead: %v", read)
			}
			if c.refuse != "" {
				said := d.ExplainFull(err, "--dir")
				if !errors.Is(said, unix.EDQUOT) || !strings.Contains(said.Error(), c.refuse) || !strings.HasSuffix(said.Error(), "with --dir") {
					t.Errorf("%v, want %s", said, c.refuse)
				}
				return
			}
			p, perr := w.Process(5)
			formattest.Must(t, err, perr)
			formattest.Must(t, p.Write(testBase, c.mem), p.Close())
		})
	}
}

// An image is given up as soon as the rest does not fit beside what the program has written meanwhile.
func TestProgramWritesMeanwhile(t *testing.T) {
	d, free, mem := testDir(t), int64(30*mb), pages(1, 16*mb/pageSize, 0)
	w, err := d.Create(testID, Options{Modest: true})
	formattest.Must(t, err)
	w.room = withQuota(d, &free)
	p, err := w.Process(5)
	formattest.Must(t, err, w.Reserve(int64(len(mem))), p.Write(testBase, mem[:4*mb]), p.Settle())
	free -= 6 * mb
	if err := p.Write(testBase+4*mb, mem[4*mb:]); !errors.Is(err, unix.EDQUOT) || progtest.Room(d.Path()) > 5*mb {
		t.Errorf("%v, after %d bytes", err, progtest.Room(d.Path()))
	}
	formattest.Must(t, w.Abort())
}

func TestReserve(t *testing.T) {
	const gb = 1 << 30
	nearlyFull := quota.Limit{Free: 300 * mb, All: 100 * gb}
	for name, c := range map[string]struct {
		left quota.Room
		size int64
		fits bool
	}{
		"a small image on a large disk": {quota.Room{Bytes: nearlyFull, Files: quota.None()}, 10 * mb, true},
		"a large one":                   {quota.Room{Bytes: nearlyFull, Files: quota.None()}, 100 * mb, false},
		"few files are left":            {quota.Room{Bytes: quota.None(), Files: quota.Limit{Free: 40, All: 1000}}, 1, false},
	} {
		d := testDir(t)
		d.room.quota = func() (quota.Room, error) { return c.left, nil }
		if err := d.Fits(c.size, Options{Modest: true}); (err == nil) != c.fits {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A holder without room for the copy of a helper keeps the image, and passes it on.
func TestCopyWithoutRoomForTheHelper(t *testing.T) {
	node, shared, next, free := testDir(t), testDir(t), testDir(t), int64(11*mb)
	shared.room = withQuota(shared, &free)
	w := writeWithHelper(t, node, 1, 0)
	_, err := node.Copy(t.Context(), shared, 1, 0, w, CopyOptions{Options: Options{Modest: true}})
	formattest.Must(t, err)
	_, err = shared.Copy(t.Context(), next, 1, 0, w, CopyOptions{})
	formattest.Must(t, err)
	for _, d := range []*JobDir{shared, next} {
		wantCopies(t, d, 0)
		r, err := d.Open(1, 0)
		formattest.Must(t, err)
		if h := r.Manifest().Helpers[0]; h.Copy != 0 || r.Written().Digest != w.Digest {
			t.Errorf("%+v, digest %s", h, r.Written().Digest)
		}
		formattest.Must(t, r.VerifyDigests(t.Context()), r.VerifyInputs(t.Context()), r.BelongsTo(os.Geteuid()), r.Close())
	}
	free = 100 * mb
	_, err = node.Copy(t.Context(), shared, 2, 0, writeWithHelper(t, node, 2, 0), CopyOptions{Options: Options{Modest: true}})
	formattest.Must(t, err)
	wantHelper(t, shared, 2, 0)
}
