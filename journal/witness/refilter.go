package witness

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/journal"
)

// copyBudget is how many bytes of files open for update a stall copies. Beyond that, their descriptor numbers get watched.
const copyBudget = 64 << 20

// unwatched lists the descriptors, among some numbers, through which files can be changed in place unannounced.
//
// Expected errors: those of /proc, with a list that may be incomplete.
func (w *Witness) unwatched(among func(fd int) bool) ([]descriptor, error) {
	all, err := descriptors("/proc", func(fd int) bool { return !intercept.AlwaysWatched(fd) && among(fd) })
	byPID := map[int]func(int) bool{}
	return slices.DeleteFunc(all, func(d descriptor) bool {
		if _, known := byPID[d.pid]; !known {
			byPID[d.pid] = w.Layer.WatchedBy(d.pid)
		}
		return d.appends || byPID[d.pid](d.fd)
	}), err
}

func anyNumber(int) bool { return true }

// heldBy returns a test for the numbers that some writers may have.
func heldBy(list []Writer) func(fd int) bool {
	return func(fd int) bool {
		return slices.ContainsFunc(list, func(w Writer) bool { return !w.Append && w.Lowest <= fd && fd <= w.Highest })
	}
}

// writers is Writers for processes with the present filters.
func (w *Witness) writers(list []Writer) []journal.Writer {
	out := Writers("/proc", list)
	if len(list) == 0 || !w.Layer.Refiltered() {
		return out
	}
	loose, err := w.unwatched(heldBy(list))
	for i, open := range list {
		if err == nil && !out[i].Announced && !open.Append && open.Lowest > 2 {
			file, _ := identify(out[i].File)
			out[i].Announced = file != inode{} && !slices.ContainsFunc(loose, func(d descriptor) bool { return d.file == file })
		}
	}
	return out
}

// unseen is Unseen for processes with the present filters.
func (w *Witness) unseen() []journal.Writer {
	loose, _ := w.unwatched(anyNumber) //nolint:errcheck // as in Unseen
	return asWriters(loose)
}

// tooLarge returns the unwatched descriptors of the largest files that are open for update, until the rest fits copyBudget.
func tooLarge(w *Witness, list []Writer) (out []descriptor) {
	sizes, writers := map[inode]int64{}, map[inode]journal.Writer{}
	var total int64
	for i, open := range Writers("/proc", list) {
		if open = w.seeks.markOverwritten(open); open.Update && !open.Announced && !open.Append && !open.Leased && list[i].Lowest > 2 {
			if file, size := identify(open.File); size > 0 && sizes[file] == 0 {
				sizes[file], writers[file], total = size, open, total+size
			}
		}
	}
	if total <= copyBudget {
		return nil
	}
	loose, err := w.unwatched(heldBy(list))
	byFile := map[inode][]descriptor{}
	for _, d := range loose {
		byFile[d.file] = append(byFile[d.file], d)
	}
	total = 0
	for _, file := range slices.SortedFunc(maps.Keys(sizes), func(a, b inode) int { return cmp.Compare(sizes[a], sizes[b]) }) {
		its := byFile[file]
		if err != nil || len(its) == 0 || !w.files.FindReliance(writers[file].File).WantsWrites {
			continue
		}
		if total += sizes[file]; total > copyBudget && !writers[file].Mapped() {
			out = append(out, its...)
		}
	}
	return out
}

// reliedOn returns the unwatched descriptors of rebuilt processes whose writes the epoch's journal counts on, and those whose
// seeks it counts on.
func reliedOn(w *Witness) (writes, seeks []descriptor) {
	loose, _ := w.unwatched(anyNumber) //nolint:errcheck // what cannot be seen was not announced at the epoch
	for _, d := range loose {
		if r := w.files.FindReliance(d.path); r.NeedsWrites {
			writes = append(writes, d)
		} else if r.NeedsSeeks {
			seeks = append(seeks, d)
		}
	}
	return writes, seeks
}

// saveUnwatched carries out Save.
func saveUnwatched(w *Witness) error {
	all, seeks := reliedOn(w)
	if w.Layer.Outdated() {
		all = append(all, seeks...)
	}
	for _, d := range all {
		fd, err := unix.Open(d.path, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(w.files.NoteUnannounced(fd), unix.Close(fd))
		}
		if err != nil {
			return fmt.Errorf("save the file of %s: %w", d.path, err)
		}
	}
	return nil
}

// plan returns filters that watch some descriptors, as intercept.Layer.Plan does.
func (w *Witness) plan(wanted []descriptor) map[int][]byte {
	var all []intercept.Descriptor
	for _, d := range wanted {
		all = append(all, intercept.Descriptor{PID: d.pid, FD: d.fd})
	}
	return w.Layer.Plan(all)
}
