package replay

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

const (
	format      statefile.Format = 1
	historyName                  = "history.json"
)

// Script is the running batch script; shell.Script describes the methods.
type Script interface {
	Age() time.Duration
	Idle() bool
	Traps() bool
	Outputs() map[string]bool
}

// Call is a call of lam in the script. Its paths are absolute and have no links.
type Call struct {
	Store     string // the directory of the history
	Run, Step string
	Command   string // equal for steps that only their order tells apart
	Script    Script
	// Guards and Appended are those of the script's shell.Source.
	Guards, Appended shell.Patterns
	// Redirected are the files of the call's standard output and error.
	Redirected []string

	Dir    string   // the working directory
	Dirs   []string // that are searched for changes
	Exempt []string // patterns for job.Exempt
	// Follows reports whether a file outside of Dirs is recorded if the job writes to it.
	Follows func(path string) bool
	// Crowded reports whether another job may be working at a path.
	Crowded func(path string) bool
	// Apply makes a change, and sets aside what that discards.
	Apply      func(aside.Change) (aside.Outcome, error)
	OnConflict job.OnConflict
	CopyTime   time.Duration // bounds the time for copies
	// ByHand says that there is no batch system. A run may then follow a killed one at once, and files get no pins, which
	// would keep the owner from compressing them.
	ByHand bool
	Looped bool     // a loop has made the last call, too, so all changes since then are the script's
	Held   []string // files that its callers have open for writing, such as a workflow tool's log
}

// author says who made a version of a file.
type author string

const (
	byPrelude author = "prelude" // the script, before its first step
	byScript  author = "script"
	byProgram author = "program"
	byOthers  author = "others"
)

// version is the state of a path from one event on.
type version struct {
	state
	Event int    `json:"event"`
	By    author `json:"by"`
	Step  string `json:"step,omitempty"` // of the program
	Sum   string `json:"sum,omitempty"`  // names the copy; "" if there is none
	// Racy says that the file may have been written again within the second of its time, where times are whole seconds.
	Racy bool `json:"racy,omitempty"`
}

// file is the history of a path.
type file struct {
	Path     []byte    `json:"path"` // need not be UTF-8
	Versions []version `json:"versions"`

	Step     string `json:"step,omitempty"`     // the last one whose program wrote it
	Output   bool   `json:"output,omitempty"`   // the script has had it open during a step
	Pin      []byte `json:"pin,omitempty"`      // a hard link to the latest version, between runs
	Ctime    int64  `json:"ctime_ns,omitempty"` // with Pin: the status change time before it
	Locked   bool   `json:"locked,omitempty"`   // write permission is withdrawn, between runs
	Rewound  bool   `json:"rewound,omitempty"`  // an older version is in its place
	Withheld bool   `json:"withheld,omitempty"` // see History.Withhold
	Decoy    bool   `json:"decoy,omitempty"`    // see History.placeDecoy
	Doubt    string `json:"doubt,omitempty"`    // a conflict that only the user can resolve
	Exact    bool   `json:"exact,omitempty"`    // with Doubt: no program has changed it since its latest version
}

func (f *file) latest() *version { return &f.Versions[len(f.Versions)-1] }

// at returns the version at an event, nil if the first one is newer.
func (f *file) at(event int) *version {
	for i, v := range slices.Backward(f.Versions) {
		if v.Event <= event {
			return &f.Versions[i]
		}
	}
	return nil
}

func (f *file) writtenBy(authors ...author) bool {
	return slices.ContainsFunc(f.Versions, func(v version) bool { return slices.Contains(authors, v.By) })
}

// phase is where a step stands.
type phase string

const (
	running  phase = "running"
	stored   phase = "stored"
	finished phase = "finished"
)

// step is the history of a call.
type step struct {
	Command    string `json:"command"`
	Phase      phase  `json:"phase"`
	Begin      int    `json:"begin"` // event
	End        int    `json:"end,omitempty"`
	Concurrent bool   `json:"concurrent,omitempty"` // it has run beside another step
	Resumable  bool   `json:"resumable,omitempty"`  // it has had a checkpoint
	Unlogged   bool   `json:"unlogged,omitempty"`   // see History.WithoutLog

	Present map[uint64]bool `json:"present,omitempty"` // hashes of the paths that the script tests for, and that existed at Begin
	Listed  bool            `json:"listed,omitempty"`  // Present is complete
}

// record is the stored form of a History.
type record struct {
	Store []byte           `json:"store"`
	Run   string           `json:"run"`
	Event int              `json:"event"`   // the number of the last recording
	Began int64            `json:"began"`   // time of the first
	Seen  int64            `json:"seen"`    // time of the last
	Start int64            `json:"start"`   // time at which this run's script started
	Gap   bool             `json:"gap"`     // the last recording was at the end of a step
	Traps bool             `json:"traps"`   // the script had a trap at its last call
	Again bool             `json:"repeats"` // the script has not reached the point where the last run ended
	Steps map[string]*step `json:"steps"`
	Dirs  [][]byte         `json:"dirs"`
	Files []*file          `json:"files"`
	Lines []line           `json:"lines,omitempty"`

	Foreign map[uint64]bool `json:"foreign"` // hashes of paths that only others have changed
}

// History is what a job has done to its files.
type History struct {
	// Notes are for the user.
	Notes []string
	// Unpinned has the files that only their pins have changed, with their status change times before that.
	Unpinned map[string]int64

	call      Call
	rec       record
	files     map[string]*file
	dirs      []string
	outputs   map[string]bool // as Script.Outputs
	now       int64           // by the file system's clock
	age       time.Duration   // of the script then
	live      bool            // the step's program is running
	conflicts []job.Conflict
	restored  []string
}

// Open reads the history of a job. One that was moved with its directory begins anew, as its paths are outdated.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func Open(c Call) (*History, error) {
	h := &History{Unpinned: map[string]int64{}, call: c, files: map[string]*file{}, dirs: slices.Clone(c.Dirs), outputs: c.Script.Outputs()}
	if err := format.Load(filepath.Join(c.Store, historyName), &h.rec); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if string(h.rec.Store) != c.Store {
		if err := Remove(c.Store); err != nil {
			return nil, err
		}
		h.rec = record{Store: []byte(c.Store), Steps: map[string]*step{}, Foreign: map[uint64]bool{}}
	}
	for _, f := range h.rec.Files {
		if len(f.Versions) > 0 && (f.Rewound || f.Pin != nil || !h.exempt(string(f.Path))) {
			h.files[string(f.Path)] = f
		}
	}
	for _, dir := range h.rec.Dirs {
		if !job.Within(string(dir), h.dirs) {
			h.dirs = append(h.dirs, string(dir))
		}
	}
	err := os.MkdirAll(h.copyPath(""), 0o700)
	if err == nil {
		h.now, err = clock(c.Store)
	}
	h.age = c.Script.Age()
	return h, err
}

// Save writes the history, and then removes the copies that it no longer names.
//
// Expected errors: those of the file system.
func (h *History) Save() error {
	h.rec.Files, h.rec.Dirs = h.sorted(), nil
	for _, dir := range h.dirs {
		h.rec.Dirs = append(h.rec.Dirs, []byte(dir))
	}
	if err := format.Save(filepath.Join(h.call.Store, historyName), &h.rec); err != nil {
		return err
	}
	return h.pruneCopies()
}

// Remove deletes a history with its copies and links, except for what keepLatest saves.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func Remove(store string) error {
	var rec record
	if err := format.Load(filepath.Join(store, historyName), &rec); errors.Is(err, statefile.ErrNewer) {
		return err
	}
	if string(rec.Store) == store { // else they belong to the original of a copied directory
		for _, f := range rec.Files {
			withheld := f.Withheld
			if f.giveBack(); (rec.Again || withheld) && f.Rewound {
				if err := f.keepLatest(store); err != nil {
					return err
				}
			}
			f.release()
		}
	}
	return os.RemoveAll(store)
}

// WriteLog returns the directory for the log of a step's program; see package writelog.
func WriteLog(store, step string) string { return filepath.Join(store, "writes", step) }

// Began returns when the job's first script started.
func (h *History) Began() time.Time { return time.Unix(0, h.rec.Began) }

// sorted returns the files, each directory before its contents.
func (h *History) sorted() (all []*file) {
	for _, path := range slices.Sorted(maps.Keys(h.files)) {
		all = append(all, h.files[path])
	}
	return all
}

func (h *History) is(step string, p phase) bool {
	s := h.rec.Steps[step]
	return s != nil && s.Phase == p
}

func (h *History) stepsIn(p phase) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.rec.Steps)), func(name string) bool { return !h.is(name, p) })
}

func (h *History) conflict(path, what string) {
	if h.call.OnConflict != job.ConflictKeep && !slices.ContainsFunc(h.conflicts, func(c job.Conflict) bool { return c.Path == path }) {
		h.conflicts = append(h.conflicts, job.Conflict{Path: path, What: what})
	}
}

// Conflicts lists the files because of which the script must not go on.
func (h *History) Conflicts() []job.Conflict { return h.conflicts }
