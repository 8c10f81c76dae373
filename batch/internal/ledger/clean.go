package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal"
)

// Removable returns the reason why the ledger of a job that is over has to stay, or nil.
func (c *Contents) Removable() error {
	for _, s := range c.Steps {
		if err := cmp.Or(s.removable(), s.delivered(c.Calls.Steps[s.Step].Into)); err != nil {
			return err
		}
	}
	for path, o := range c.Calls.Outputs {
		if err := delivered((&Ledger{Dir: c.Dir}).CopyOf(path), o.Copied, path, o.Copied, o.Copied); err != nil {
			return err
		}
	}
	return cmp.Or(JournalsRemovable(c.Journals()), ledgerFormat.CheckFile(filepath.Join(c.Dir, replayName, "history.json")),
		filepath.WalkDir(c.Dir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && strings.HasPrefix(e.Name(), aside.Prefix) {
				return fmt.Errorf("data was set aside in %s", path)
			}
			return err
		}))
}

func (s *Stored) removable() error {
	if s.State == StateRuns {
		return fmt.Errorf("its program still runs on %s", s.Node)
	}
	if was := s.Record.Stored; was != "" && host.Resolved(was) != host.Resolved(s.Dir) && host.HasBytes(filepath.Join(was, RecordName)) {
		return fmt.Errorf("it is a copy of %s, and shares its journals", was)
	}
	for fd := 1; fd <= 2; fd++ {
		if rest := RestOf(s.Dir, fd); host.HasBytes(rest) {
			return fmt.Errorf("undelivered output is in %s: move that file away", rest)
		}
	}
	images, err := (&Step{Dir: s.Dir, Record: *s.Record}).Images()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	epochs, err := images.Epochs()
	for _, e := range epochs {
		if _, newer := images.Committed(e.Epoch); errors.Is(newer, image.ErrVersion) {
			err = newer
		}
	}
	return errors.Join(err, images.Close())
}

// delivered checks the outputs that the step has copies of. into is as in Call.
func (s *Stored) delivered(into string) (err error) {
	m := s.Record.Marks[s.Epoch]
	if s.State == StateEnded {
		m = s.Record.End
	}
	logs := map[int]LogMark{1: {Path: into, Size: m.Written(1)}}
	maps.Copy(logs, m.Logs)
	for fd, l := range logs {
		end := m.Written(fd)
		err = cmp.Or(err, delivered(filepath.Join(s.Dir, fmt.Sprint("output.", fd)), end, l.Path, l.Size, min(l.Size, end-l.From)))
	}
	return err
}

// delivered returns an error if a copy and its output differ in the n bytes before their ends, as after a run that
// emptied the output and ended. An output that the user has removed or renamed needs no copy.
func delivered(copied string, copyEnd int64, output string, outputEnd, n int64) error {
	want, err := digest(copied, copyEnd-n, n)
	var got uint32
	if err == nil {
		got, err = digest(output, outputEnd-n, n)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && got != want {
		return fmt.Errorf("output that %s lacks is in %s: move that copy away", output, copied)
	}
	return err
}

// digest returns the checksum of a part of a file.
func digest(path string, from, n int64) (uint32, error) {
	f, err := statefile.Open(path, os.O_RDONLY, math.MaxInt64)
	if err != nil {
		return 0, err
	}
	h := crc32.NewIEEE()
	_, err = io.Copy(h, io.NewSectionReader(f, from, n))
	return h.Sum32(), errors.Join(err, f.Close())
}

// JournalsRemovable is Removable for journals.
func JournalsRemovable(all []journal.Config) error {
	for _, files := range all {
		dirs, unfinished, err := journal.Existing(files)
		if err != nil {
			return err
		}
		if unfinished {
			return fmt.Errorf("the rollback of %s is unfinished: resume the job to finish it", strings.Join(files.Dirs, ", "))
		}
		if _, open, err := journal.Needed(files); err != nil || open {
			return cmp.Or(err, fmt.Errorf("a process still uses %s", strings.Join(dirs, ", ")))
		}
	}
	return nil
}

// Remove removes a ledger that is Removable, with its journals, if its job has ended. With ended, the owner's word
// stands in for a server that does not answer.
//
// Expected errors: those of Reserve, of CheckEnded and of the file system.
func (c *Contents) Remove(ctx context.Context, q system.Querier, ended bool) error {
	reserved, err := c.Reserve(ctx)
	if err != nil {
		return err
	}
	err = (&Ledger{Dir: c.Dir}).Locked(ctx, func() error {
		now, err := Read(c.Dir)
		if err != nil || now.Calls.Run != c.Calls.Run {
			return cmp.Or(err, ErrTakenOver)
		}
		for name, id := range c.Calls.Jobs { // the caller may know more
			if _, known := now.Calls.Jobs[name]; !known {
				now.Calls.AddJob(name, id)
			}
		}
		if _, err := now.CheckEnded(ctx, q); err != nil && (!ended || errors.As(err, &AliveError{})) {
			return err
		}
		return removeJob(c.Dir)
	})
	if err = errors.Join(err, reserved.Close()); err != nil && os.Remove(c.Dir) != nil { // NFS keeps open locks in it
		return err
	}
	removeIfUnused(filepath.Dir(c.Dir))
	return nil
}
