package ledger

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Late is the end of a program that outlived its script.
type Late struct {
	Status uint32 `json:"status"` // wait status
	Whole  bool   `json:"whole"`  // the step has all that it printed: it is not run again
}

// RestOf is what a program printed on a descriptor after its newest mark, and after its script.
func RestOf(step string, fd int) string { return filepath.Join(step, fmt.Sprintf("rest.%d", fd)) }

// EndAlone notes the end of a program whose script is lost, so that the next run of the job does
// not run it again. That run prints what rest writes: all output since Hooks.Standing was called with
// printed, or since the program began if printed is empty.
//
// Expected errors: those of rest, after which the program is run again; those of the file system.
func EndAlone(step string, status unix.WaitStatus, rest func(printed string, out, errs *os.File) error) error {
	s := &Step{Dir: step, Name: filepath.Base(step)}
	if err := ReadJSON(s.RecordFile(), &s.Record); err != nil || len(s.Record.Runs) == 0 { // only the lost node had its directory
		return err
	}
	from, err := s.NewestMark()
	if err != nil {
		return err
	}
	out, err1 := os.Create(RestOf(step, 1))
	errs, err2 := os.Create(RestOf(step, 2))
	if err = errors.Join(err1, err2); err == nil {
		printed := ""
		if from != nil {
			printed = from.Printed
		}
		err = errors.Join(rest(printed, out, errs), out.Sync(), errs.Sync())
	}
	_ = errors.Join(out.Close(), errs.Close()) // synced, or of no use
	s.Record.Late = &Late{Status: uint32(status), Whole: err == nil}
	return errors.Join(err, s.Save())
}

// NewestMark returns nil when there is none.
func (s *Step) NewestMark() (*Mark, error) {
	newest, err := s.Newest()
	if err != nil || len(newest) == 0 {
		return nil, err
	}
	m := s.Record.Marks[newest[0]]
	return &m, nil
}
