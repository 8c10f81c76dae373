package journal

import "github.com/lampause/lampause/journal/internal/record"

// These names of the recorder are part of this package's interface.
type (
	// Config selects the files that are rolled back.
	Config = record.Config
	// At names a file as the *at calls do.
	At = record.At
	// Writer is a file that a program has open for writing at an epoch.
	Writer = record.Writer
)

const (
	// PlacePrefix begins the name of a directory of journals.
	PlacePrefix = record.PlacePrefix
	// ToEnd is the length of a write that may reach the end of its file.
	ToEnd = record.ToEnd
	// LargestAtEpoch bounds each file that Begin copies although it is open only for writing.
	LargestAtEpoch = record.LargestAtEpoch
	// AllAtEpoch bounds them together.
	AllAtEpoch = record.AllAtEpoch
	// OutsideAttributes is a change of a file's attributes, for Journal.NoteOutside.
	OutsideAttributes = record.OutsideAttributes
)

// ErrOutside means that a call concerns no file that is rolled back with the job.
var ErrOutside = record.ErrOutside

// CountLinks returns how many hard links the journals of a job hold to an open file.
func CountLinks(c Config, open string) uint64 { return record.CountLinks(c, open) }

// Removed returns a name for a file that a program has removed into a journal and still has open, or "".
func Removed(path string) string { return record.Removed(path) }
