package ledger

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
)

// Bounds of what a Backup holds of finished steps and of copies of results. The next run refuses if it needs more.
const (
	backupFiles = 256
	backupBytes = 8 << 20
)

// watchEvery is how often a running job looks whether its directory is still there, and for orders.
const watchEvery = 2 * time.Second

// Backup holds what a running step cannot write again if its directory is removed, as by git clean. It is in
// memory, because an open file does not outlive its removal on a file server.
type Backup struct {
	step     *Step
	needed   map[string]backupFile // by path; only somebody else removes these while the step runs
	optional map[string]backupFile
	call     Call
	commit   atomic.Pointer[string] // the marker of the newest checkpoint
}

type backupFile struct {
	info fs.FileInfo
	data []byte // or the target of a link
}

// NewBackup reads the files of a step that is about to run.
func (s *Step) NewBackup() *Backup {
	b := &Backup{step: s, needed: map[string]backupFile{}}
	_ = filepath.WalkDir(s.ScriptDir(), func(path string, _ fs.DirEntry, _ error) error { //nolint:errcheck // it returns none
		b.need(path)
		return nil
	})
	b.Refresh()
	return b
}

func (b *Backup) need(path string) {
	if f, ok := readChanged(path, b.needed[path], statefile.Large); ok {
		b.needed[path] = f
	}
}

// readChanged reads a file or link of up to limit bytes, unless it is still as in old.
func readChanged(path string, old backupFile, limit int64) (_ backupFile, ok bool) {
	info, err := os.Lstat(path)
	switch {
	case err != nil || info.IsDir() || info.Size() > limit:
		return old, false
	case old.info != nil && os.SameFile(info, old.info) && info.Size() == old.info.Size() && info.ModTime().Equal(old.info.ModTime()):
		return old, true
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := os.Readlink(path)
		return backupFile{info, []byte(target)}, err == nil
	}
	data, err := statefile.Read(path, limit)
	return backupFile{info, data}, err == nil
}

// Refresh brings the backup up to date, unless files are missing.
func (b *Backup) Refresh() {
	s, l := b.step, b.step.Ledger
	if b.Damaged() {
		return
	}
	for _, path := range slices.Concat(glob(s.Dir, "*.json"), glob(l.Dir, "*.json"), glob(s.ReplayDir(), "*.json")) {
		b.need(path)
	}
	if newest, _ := s.Newest(); len(newest) > 0 { // the next checkpoint reports an error
		b.commit.Store(new(filepath.Join(s.imagesDir(), fmt.Sprint(uint64(newest[0])), "COMMITTED")))
	}
	var calls Calls
	if ReadJSON(filepath.Join(l.Dir, CallsName), &calls) != nil {
		return
	}
	l.calls.Store(new(b.needed[filepath.Join(l.Dir, CallsName)].data))
	b.call = calls.Steps[s.Name]
	var paths []string
	for _, name := range calls.Order {
		if len(calls.Order) > backupFiles/4 { // the next run needs all of them
			break
		}
		if other, err := ReadStep(filepath.Join(l.Dir, name)); err == nil && other.Record.Status != nil {
			paths = append(append(paths, other.RecordFile()), glob(other.Dir, "output.*")...)
		}
	}
	paths = append(paths, glob(s.ReplayDir(), "copies/*")...)
	optional, left := map[string]backupFile{}, int64(backupBytes)
	for _, path := range paths[:min(len(paths), backupFiles)] {
		if f, ok := readChanged(path, b.optional[path], left); ok {
			optional[path], left = f, left-f.info.Size()
		}
	}
	b.optional = optional
}

// glob returns the paths below dir that match a pattern. dir may have special characters.
func glob(dir, pattern string) []string {
	paths, _ := fs.Glob(os.DirFS(dir), pattern) // it is well-formed
	for i := range paths {
		paths[i] = filepath.Join(dir, paths[i])
	}
	return paths
}

func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Watch signals while the step's lock, script or newest checkpoint is missing, and delivers orders, until ctx ends.
func (b *Backup) Watch(ctx context.Context) (<-chan struct{}, <-chan Order) {
	orders := make(chan Order)
	removals, paths := make(chan struct{}), []string{filepath.Join(b.step.Dir, "lock"), b.step.RecordFile()}
	if !missing(b.step.ScriptDir()) {
		paths = append(paths, b.step.ScriptDir())
	}
	go func() { // nobody waits for it, as a file server may hang
		for wait.Sleep(ctx, watchEvery) {
			if slices.ContainsFunc(paths, missing) || b.LostCheckpoint() {
				select {
				case removals <- struct{}{}:
				case <-ctx.Done():
				}
			}
			for _, o := range takeOrders(b.step.Dir) {
				select {
				case orders <- o:
				case <-ctx.Done():
				}
			}
		}
	}()
	return removals, orders
}

// LostCheckpoint reports whether the newest checkpoint is gone.
func (b *Backup) LostCheckpoint() bool {
	path := b.commit.Load()
	return path != nil && missing(*path)
}

// ForgetCheckpoint says that lam itself removes the checkpoints.
func (b *Backup) ForgetCheckpoint() { b.commit.Store(nil) }

// Damaged reports whether a file is gone that the next run needs beside the images.
func (b *Backup) Damaged() bool {
	for path := range b.needed {
		if missing(path) {
			return true
		}
	}
	return !b.step.holdsLock()
}

// holdsLock reports whether the step's lock still has its name, as far as the file system tells.
func (s *Step) holdsLock() bool {
	named, err := os.Stat(filepath.Join(s.Dir, "lock"))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	held, err := s.lock.Stat()
	return err == nil && os.SameFile(held, named)
}

// Restore makes the step's directory, lock and missing files again. It reports whether the history of files may have
// been among them.
//
// Expected errors: statefile.ErrLocked; those of the file system.
func (b *Backup) Restore(ctx context.Context) (history bool, err error) {
	s, l := b.step, b.step.Ledger
	err = l.Locked(ctx, func() (err error) {
		if err := os.MkdirAll(s.imagesDir(), 0o700); err != nil {
			return err
		}
		if history = !s.holdsLock(); history {
			lock, err := s.takeLease(ctx, nil)
			if err != nil {
				return err
			}
			_, s.lock = s.Close(), lock
		}
		err = s.Save()
		for _, files := range []map[string]backupFile{b.optional, b.needed} {
			for path, f := range files {
				if missing(path) {
					history, err = history || strings.Contains(path, "/"+replayName+"/"), errors.Join(err, f.write(path))
				}
			}
		}
		return err
	})
	if err != nil {
		return history, err
	}
	b.ForgetCheckpoint()
	return history, l.Update(ctx, func(c *Calls) error {
		if c.Steps != nil && c.Steps[s.Name].Run != b.call.Run { // a concurrent call has put back an older list
			c.number(s.Name)
			c.Steps[s.Name] = b.call
		}
		return nil
	})
}

func (f backupFile) write(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if f.info.Mode().Type() == fs.ModeSymlink {
		return os.Symlink(string(f.data), path)
	}
	if err := statefile.Replace(path, f.data); err != nil {
		return err
	}
	return errors.Join(os.Chmod(path, f.info.Mode()), os.Chtimes(path, time.Time{}, f.info.ModTime()))
}

func (s *Step) imagesDir() string {
	if s.Record.Cluster {
		return filepath.Join(s.Dir, ClusterName)
	}
	return s.Dir
}
