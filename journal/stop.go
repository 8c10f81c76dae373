package journal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A stop happens close to a time limit, hence these bounds.
const (
	mostWritten = 20000 // paths in a log
	stopTime    = 5 * time.Second
)

// writtenPaths is this process's store.WrittenLog. It is safe for concurrent use.
type writtenPaths struct {
	mu        sync.Mutex
	create    func() (*os.File, error)
	file      *os.File
	known     map[string]bool
	unwritten []byte
}

// logWritten adds a path to the files that a stop looks at. Those that do not fit are not compared.
func (v *volume) logWritten(path string) {
	v.writeLog().Wrote(path)
	w := &v.written
	w.mu.Lock()
	defer w.mu.Unlock()
	if v.store.Found || w.known[path] || len(w.known) >= mostWritten || !v.store.IsResult(path) {
		return
	}
	if w.known == nil {
		w.known = map[string]bool{}
		w.create = func() (*os.File, error) {
			return v.store.Disk.Create(v.store.Place.FD, store.WrittenLog+rand.Text(), unix.O_APPEND)
		}
	}
	w.known[path], w.unwritten = true, append(append(w.unwritten, path...), 0)
}

// flush precedes an epoch. Later paths have records.
func (w *writtenPaths) flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.unwritten) > 0 && w.file == nil {
		w.file, _ = w.create() // then a restart finds fewer conflicts
	}
	_, _ = w.file.Write(w.unwritten)
	w.unwritten = nil
}

func (w *writtenPaths) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.file.Close()
}

func (j *Journal) heartbeat(ctx context.Context) {
	for !j.env.Found {
		select {
		case <-ctx.Done():
			return
		case <-time.After(playback.HeartbeatEvery):
		}
		j.mu.RLock()
		for _, v := range j.volumes {
			_ = unix.UtimesNanoAt(v.store.Place.FD, store.Counter, nil, 0) // gone with the journals
		}
		j.mu.RUnlock()
	}
}

// RecordStop records how a job that can be restarted has left the files that it wrote or had open for
// writing. It does nothing while a process has the journals open, if there are none, or if the job has not
// run since the last record.
//
// Expected errors: as Open; those of the file system. A restart then finds fewer conflicts, and sets aside
// what it discards.
func RecordStop(cfg Config) error {
	if _, open, err := Needed(cfg); open || err != nil { // without opening them: that would put other callers off
		return err
	}
	j, err := Find(cfg)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTime)
	defer cancel()
	for _, v := range j.volumes {
		if failed := errors.Join(j.rollbackOf(v).RecordStop(ctx), j.logsOf(v).RecordStop()); failed != nil && !vfs.Vanished(failed) {
			err = errors.Join(err, fmt.Errorf("journal: record the state of the files in %s: %w", v.store.Place.Path, failed))
		}
	}
	return errors.Join(err, j.Close())
}
