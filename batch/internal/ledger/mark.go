package ledger

import (
	"time"

	"github.com/lampause/lampause/engine/undo"
)

// Mark is where a program and its standard streams stood at an epoch, or at its
// end.
type Mark struct {
	Ran     time.Duration    `json:"ran_ns"`        // how long it had run by then, in all runs
	Time    time.Time        `json:"time,omitzero"` // for people only
	Node    string           `json:"node,omitempty"`
	Bytes   int64            `json:"size_bytes"`        // of its memory
	Outputs map[string]int64 `json:"outputs,omitempty"` // lengths, by path
	Pipes   [3]int64         `json:"pipes"`             // lengths of what only this call writes to
	At      int64            `json:"at,omitempty"`      // where a file at standard input was
	Piped   bool             `json:"piped,omitempty"`   // standard input was a pipe
	Input   []byte           `json:"input,omitempty"`   // what was left in it
	Temp    bool             `json:"temp,omitempty"`    // the image has all of its temporary files; earlier releases left out large ones
	Last    bool             `json:"last,omitempty"`    // nothing ran on after it
	Printed string           `json:"printed,omitempty"` // see Hooks.Standing
	Repeats bool             `json:"repeats,omitempty"` // see Hooks.Repeats

	RepeatsStderr bool       `json:"repeats_stderr,omitempty"` // see Hooks.RepeatsStderr
	InputFile     *InputFile `json:"input_file,omitempty"`     // the file that At is in

	Logs      map[int]LogMark       `json:"logs,omitempty"`    // by descriptor
	Outside   []undo.OutsideFile    `json:"outside,omitempty"` // see Hooks.Outside
	Inherited map[int]InheritedMark `json:"inherited,omitempty"`
}

// Written returns the length of what only this call writes to at descriptor num.
func (m *Mark) Written(num int) int64 {
	if num < len(m.Pipes) {
		return m.Pipes[num]
	}
	return m.Inherited[num].At
}

// SetWritten sets what Written returns.
func (m *Mark) SetWritten(num int, bytes int64) {
	if num < len(m.Pipes) {
		m.Pipes[num] = bytes
	} else {
		m.Inherited[num] = InheritedMark{Role: RoleOutput, At: bytes}
	}
}

// Length returns where an output was, 0 when that is not known.
func (m *Mark) Length(path string) int64 {
	if m == nil {
		return 0
	}
	return m.Outputs[path]
}

// InputFile identifies the contents of a regular file at standard input. The script opens it in every run,
// so it is no part of an image.
type InputFile struct {
	Size    int64  `json:"size_bytes"`
	Written int64  `json:"written_ns"`
	Sum     uint64 `json:"sum"`
}

// InputConsumed reports whether the program had read all of the file at standard input. It then gets nothing of a
// changed one, such as a here-document that holds the number of the job.
func (m *Mark) InputConsumed() bool { return m.InputFile != nil && m.At >= m.InputFile.Size }

// InheritedMark is where an inherited descriptor stood.
type InheritedMark struct {
	Role Role       `json:"role"`
	At   int64      `json:"at,omitempty"`   // the offset of an input; of an output, as Mark.Pipes
	File *InputFile `json:"file,omitempty"` // of an input
	Pipe PipeMark   `json:"pipe,omitzero"`

	Sample uint64 `json:"-"` // image.SumFile of an output
}

// Role says how a descriptor is continued in the next run; "" if it cannot be.
type Role string

// PipeMark is what a program has read of a pipe.
type PipeMark struct {
	Bytes int64  `json:"bytes"`
	CRC   uint32 `json:"crc"`
	Ended bool   `json:"ended,omitempty"` // it may have seen the end of input
}

// ReaderLog is a file to which a reader of the program's pipe appends, as tee -a does, before that reader
// got any output.
type ReaderLog struct {
	Bytes int64  `json:"bytes"`
	Sum   uint32 `json:"sum"` // see endSum
}

// The roles.
const (
	RoleOutput Role = "output" // like standard output
	RolePipe   Role = "pipe"   // read through a feed
	RoleInput  Role = "input"  // a file that is read on at its offset
	RoleUpdate Role = "update" // the same as long as it is not written, as a lock file
	RolePlain  Role = "plain"  // a directory or terminal, which is passed on as it is
	RoleDevice Role = "device" // such as /dev/null, which the image holds
)

// LogMark is where an output file stood. Its history is in output.FD of the step, from From to Mark.Written.
type LogMark struct {
	Given  string `json:"given"`           // its path when the run began
	Path   string `json:"path"`            // and at the mark; "" if it was removed
	Alias  string `json:"alias,omitempty"` // its path in the first job, if that has the job's id in it
	Size   int64  `json:"size_bytes"`
	Sum    uint32 `json:"sum"`              // CRC-32 of its last page
	Behind int64  `json:"behind,omitempty"` // how far the program's offset was before its end
	From   int64  `json:"from,omitempty"`

	Replacement *ReaderLog `json:"replacement,omitempty"` // another file at Given, kept in output.FD.replacement
	Incomplete  bool       `json:"incomplete,omitempty"`  // lines from before the epoch follow Size
}
