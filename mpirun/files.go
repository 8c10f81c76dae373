package mpirun

import (
	"errors"
	"fmt"
	"os"

	"github.com/lampause/lampause/job"
)

// files is the sink of --output-filename and similar options: one file per rank. As a file can be
// truncated, it ends up with exactly what the ranks wrote, however often the job was rolled back.
// It is not safe for concurrent use.
type files struct {
	name    string // a pattern for ofRank
	reached func(rank job.Rank, offset int64)
	open    map[job.Rank]*os.File
}

func newFiles(name string, reached func(job.Rank, int64)) *files {
	if reached == nil {
		reached = func(job.Rank, int64) {}
	}
	return &files{name: name, reached: reached, open: make(map[job.Rank]*os.File)}
}

// file opens the file of rank; it is truncated at offset, as an earlier client may have written
// output that a restart has discarded.
func (f *files) file(rank job.Rank, offset int64) (*os.File, error) {
	if file := f.open[rank]; file != nil {
		return file, nil
	}
	file, err := os.OpenFile(ofRank(f.name, rank), os.O_WRONLY|os.O_CREATE, 0o666)
	if err != nil {
		return nil, fmt.Errorf("output file: %w", err)
	}
	f.open[rank] = file
	st, err := file.Stat()
	if err == nil && st.Size() > offset {
		err = file.Truncate(offset)
	}
	if err != nil {
		return nil, fmt.Errorf("output file: %w", err)
	}
	return file, nil
}

// write implements sink.
func (f *files) write(rank job.Rank, offset int64, data []byte) error {
	file, err := f.file(rank, offset)
	if err != nil {
		return err
	}
	if _, err := file.WriteAt(data, offset); err != nil {
		return fmt.Errorf("output file: %w", err)
	}
	f.reached(rank, offset+int64(len(data)))
	return nil
}

// rewind implements sink. The reader of a file is not disturbed.
func (f *files) rewind(rank job.Rank, to int64) error {
	file, err := f.file(rank, to)
	if err != nil {
		return err
	}
	if err := file.Truncate(to); err != nil {
		return fmt.Errorf("output file: %w", err)
	}
	f.reached(rank, to)
	return nil
}

// end implements sink. A rank that wrote nothing has a file, too.
func (f *files) end(rank job.Rank, offset int64) error {
	_, err := f.file(rank, offset)
	return err
}

// close closes all files and returns the first error.
func (f *files) close() error {
	var first error
	for rank, file := range f.open {
		if err := file.Close(); err != nil && first == nil {
			first = fmt.Errorf("output file of rank %d: %w", rank, err)
		}
	}
	return first
}

// lines is the sink of a stream when each rank has one file for both streams. That file cannot be truncated,
// as it also holds the other stream: whole lines are appended, and after a rollback the lines that differ are
// appended again. It is not safe for concurrent use.
type lines struct {
	open func(job.Rank) *mux
	of   map[job.Rank]*mux
}

func (l *lines) rank(r job.Rank) *mux {
	if l.of[r] == nil {
		l.of[r] = l.open(r)
	}
	return l.of[r]
}

// write implements sink.
func (l *lines) write(rank job.Rank, offset int64, data []byte) error {
	return l.rank(rank).write(rank, offset, data)
}

// rewind implements sink.
func (l *lines) rewind(rank job.Rank, to int64) error { return l.rank(rank).rewind(rank, to) }

// end implements sink.
func (l *lines) end(rank job.Rank, offset int64) error { return l.rank(rank).end(rank, offset) }

// close writes what is still held.
func (l *lines) close() (err error) {
	for _, m := range l.of {
		err = errors.Join(err, m.close())
	}
	return err
}
