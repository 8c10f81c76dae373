package record

import (
	"cmp"
	"errors"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// ErrOutside means that a call concerns no file that is rolled back with the job: nothing was done
// or noted, and the caller lets the program's own call proceed.
var ErrOutside = errors.New("no file of the job's directories")

// Config selects the files that are rolled back.
type Config struct {
	Dirs []string // absolute paths; everything below them is rolled back
	Key  string   // names the job's journals, the same on all nodes and after a restart; letters and digits

	// Largest is the size in bytes up to which a file is copied before it is changed in
	// place unannounced, while the program waits, where the file system cannot share blocks
	// between files. 0: 1 GiB.
	Largest int64

	// Block is how many bytes of a large file are kept together when a change of one of them is
	// announced; the same for all users of the journals. 0: 64 KiB.
	Block int64 `json:",omitempty"`

	Exempt     []string `json:",omitempty"` // patterns for job.Exempt: what is neither rolled back nor reported
	AsideLimit int64    `json:",omitempty"` // bytes that rollbacks may set aside on a file system. 0: as many as fit

	// LogOverlays accepts a directory on an overlay file system that cannot be covered, as in most containers.
	// It holds the journals, and its files count as outside.
	LogOverlays bool `json:"-"`

	// Follow also covers the other directories in which the job changes files, from the first change on.
	Follow bool `json:"-"`
	// Alone says that no other process makes changes through these journals, which makes records cheaper.
	Alone bool `json:"-"`

	// ImageDevice is the file system of the job's images, if that is known.
	ImageDevice uint64 `json:"-"`
}

const defaultLargest = 1 << 30

// Filled returns c with its defaults.
func (c Config) Filled() Config {
	c.Largest, c.Block = cmp.Or(c.Largest, defaultLargest), cmp.Or(c.Block, 64<<10)
	return c
}

// Places lists where the journals may be.
func (c Config) Places() (all []string) {
	for _, dir := range c.Dirs {
		all = append(all, filepath.Join(filepath.Dir(dir), PlacePrefix+c.Key), filepath.Join(dir, PlacePrefix+c.Key))
	}
	return all
}

// Caches returns those of Exempt that releases up to 0.5 have added for a job in a home directory.
func (c Config) Caches() []string {
	return slices.DeleteFunc(slices.Clone(c.Exempt), func(p string) bool {
		return !job.Within(p, c.Dirs) || !slices.Contains([]string{".cache", ".ccache", ".nv"}, path.Base(p))
	})
}

// Writable reports whether we can create files in a directory.
func Writable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }
