package aside

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

const (
	format statefile.Format = 1       // of a manifest
	suffix                  = ".json" // of its name
)

// Item is data that was set aside.
type Item struct {
	ID     string    `json:"id"`
	Path   string    `json:"path"` // the file that it came from
	File   string    `json:"file"` // where it is
	Time   time.Time `json:"time"`
	Bytes  int64     `json:"bytes"`
	Whole  bool      `json:"whole"`  // all of the file; else what was discarded of it
	Offset int64     `json:"offset"` // where in Path the first byte of File was
	Others bool      `json:"others"` // somebody else wrote to the file; else that is not known

	data []Range
}

// manifest is the stored description of an item.
type manifest struct {
	Path   []byte      `json:"path"` // need not be UTF-8
	Time   time.Time   `json:"time"`
	Mode   fs.FileMode `json:"mode"`
	Span   Range       `json:"span"`
	Data   []Range     `json:"data"`
	Bytes  int64       `json:"bytes"`
	Whole  bool        `json:"whole"`
	Others bool        `json:"others"`
}

func (m manifest) item(dir, id string) Item {
	return Item{
		ID: id, Path: string(m.Path), File: filepath.Join(dir, id), Time: m.Time,
		Bytes: m.Bytes, Whole: m.Whole, Offset: m.Span.At, Others: m.Others, data: m.Data,
	}
}

// List returns the items of a store, oldest first. A missing store has none. An item whose manifest
// is damaged is listed with its own file as Path.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func List(dir string) (items []Item, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	for _, e := range entries {
		id, ok := strings.CutSuffix(e.Name(), suffix)
		if !ok {
			continue
		}
		name := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) { // another node removed it
			continue
		}
		if err != nil {
			return nil, err
		}
		var m manifest
		if err := format.Unmarshal(name, text, &m); errors.Is(err, statefile.ErrNewer) {
			return nil, err
		} else if err != nil {
			m = manifest{Path: []byte(filepath.Join(dir, id))}
		}
		items = append(items, m.item(dir, id))
	}
	slices.SortStableFunc(items, func(a, b Item) int { return a.Time.Compare(b.Time) })
	return items, err
}

// Bytes returns the size of all items.
func Bytes(items []Item) (sum int64) {
	for _, it := range items {
		sum += it.Bytes
	}
	return sum
}

// Summary tells the user how much some items take, and how to remove them. There is at least one.
func Summary(items []Item) string {
	var stores []string
	for _, it := range items {
		stores = append(stores, filepath.Dir(it.File))
	}
	return fmt.Sprintf("rollbacks have set aside %s in %s: `lam aside DIR` lists the data, `lam aside remove DIR` deletes it",
		job.SizeText(Bytes(items)), strings.Join(slices.Compact(slices.Sorted(slices.Values(stores))), ", "))
}

// Restore moves an item out of its store, and returns where it is then. It overwrites nothing. With
// an empty to, a whole file gets its own name if that is free; anything else gets PATH.aside-ID.
//
// Expected errors: fs.ErrExist; those of the file system. The item stays in the store then.
func Restore(it Item, to string) (string, error) {
	if to == "" {
		if _, err := os.Lstat(it.Path); it.Whole && errors.Is(err, fs.ErrNotExist) {
			to = it.Path
		} else {
			to = it.Path + ".aside-" + it.ID
		}
		if err := os.MkdirAll(filepath.Dir(to), 0o777); err != nil {
			return "", err
		}
	}
	if os.Link(it.File, to) != nil {
		from, err := os.Open(it.File)
		if err != nil {
			return "", err
		}
		defer from.Close()
		m, err := describe(from, Change{Writer: Other})
		if err == nil {
			err = m.copyTo(to, from)
		}
		if err != nil {
			return "", err
		}
	}
	return to, Remove(it)
}

// Remove deletes an item, and the store with its last one.
func Remove(it Item) error {
	for _, name := range []string{it.File, it.File + suffix} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_ = os.Remove(filepath.Dir(it.File)) // fails while there are other items
	return nil
}

// Prune removes the items whose bytes, or lines in any order, are in their file: the job has written them
// again, or has not overwritten them. The job must have ended.
//
// Expected errors: as List.
func Prune(dir string) error { return prune(dir, func(Item) bool { return true }) }

func prune(dir string, among func(Item) bool) error {
	items, err := List(dir)
	for _, it := range items {
		if among(it) && (it.inPlace() || it.linesInPlace()) {
			err = errors.Join(err, Remove(it))
		}
	}
	return err
}

// inPlace reports whether the item's file has the same bytes. In doubt it has not.
func (it Item) inPlace() bool {
	if st, err := os.Lstat(it.Path); err != nil || !st.Mode().IsRegular() || len(it.data) == 0 {
		return false
	}
	kept, err := os.Open(it.File)
	if err != nil {
		return false
	}
	defer kept.Close()
	now, err := os.Open(it.Path)
	if err != nil {
		return false
	}
	defer now.Close()
	data := it.data
	if it.Whole { // a writer that has it open may have added to a hard link
		m, err := describe(kept, Change{})
		if data = m.Data; err != nil {
			return false
		}
	}
	a, b := make([]byte, 1<<18), make([]byte, 1<<18)
	for _, r := range data {
		for at := r.At; at < r.End; at += int64(len(a)) {
			n := min(int64(len(a)), r.End-at)
			_, errA := kept.ReadAt(a[:n], at-it.Offset)
			_, errB := now.ReadAt(b[:n], at)
			if errA != nil || errB != nil || !bytes.Equal(a[:n], b[:n]) {
				return false
			}
		}
	}
	return true
}

// linesInPlace is inPlace for the end of a log that several ranks append to, in another order each time.
func (it Item) linesInPlace() bool {
	const most = 16 << 20
	if st, err := os.Lstat(it.Path); err != nil || !st.Mode().IsRegular() || it.Others || it.Whole && st.Size() <= it.Bytes || len(it.data) != 1 {
		return false
	}
	if st, err := os.Lstat(it.File); err != nil || st.Size() > most {
		return false
	}
	kept, err := os.ReadFile(it.File)
	if err != nil {
		return false
	}
	f, err := os.Open(it.Path)
	if err != nil {
		return false
	}
	defer f.Close()
	now, err := io.ReadAll(io.NewSectionReader(f, it.Offset, 2*int64(len(kept))+1<<20))
	count := map[string]int{}
	for line := range strings.Lines(string(now)) {
		count[line]++
	}
	for line := range strings.Lines(string(kept)) {
		if count[line]--; count[line] < 0 {
			return false
		}
	}
	return err == nil
}
