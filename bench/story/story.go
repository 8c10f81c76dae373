// Package story runs one MPI program through time limits, a preemption and the loss of a
// node, once under lampause and once with plain requeue, and draws what happened: the
// figure of `lam bench story`.
//
// Tell runs it and returns a Story, in which everything was measured; Story.SVG draws
// that and nothing else. There is no batch system: Tell plays it.
package story

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
)

// Story is what happened. Times are in seconds; moments count from the start of a lane.
// The lanes are run one after the other, and meet the events at the same moments.
type Story struct {
	Title     string   `json:"title"`
	Command   []string `json:"command"`
	Ranks     int      `json:"ranks"`     // each on a node of its own
	Launcher  string   `json:"launcher"`  // of the plain job
	Transport string   `json:"transport"` // between the ranks of the plain job; lampause's use TCP
	Queue     float64  `json:"queue_s"`   // every wait in the queue
	Events    []Event  `json:"events"`    // those that occurred before the job ended
	Lampause  Lane     `json:"lampause"`
	Requeue   Lane     `json:"requeue"`
	Price     Price    `json:"price"`
	Result    Result   `json:"result"`
}

// Kind is what happens to a job, in the words of the figure.
type Kind string

// The kinds of events.
const (
	TimeLimit  Kind = "time limit"
	Preemption Kind = "preemption"
	PowerOff   Kind = "power failure"
)

// Event is the moment at which a job's nodes, or one of them, are taken away.
type Event struct {
	Kind Kind    `json:"kind"`
	At   float64 `json:"at_s"`
}

// Lane is the life of one job. Between its runs it waits in the queue.
type Lane struct {
	Runs        []Run     `json:"runs"`
	Checkpoints []float64 `json:"checkpoints_s,omitempty"` // when they were safe
}

// Run is a time in which a job has nodes. The program computes from Going to Leaving;
// before that lampause boots and restarts it, after that it vacates and halts.
type Run struct {
	Begin   float64 `json:"begin_s"`
	Going   float64 `json:"going_s"`
	Leaving float64 `json:"leaving_s"`
	End     float64 `json:"end_s"`
	Killed  bool    `json:"killed,omitempty"` // nothing is left of its work
	Pause   *Pause  `json:"pause,omitempty"`
}

// Pause is the loss of a node that a run has survived.
type Pause struct {
	Back float64 `json:"back_s"` // the work from here to Off is done again
	Off  float64 `json:"off_s"`
	On   float64 `json:"on_s"` // all ranks compute again
}

// Price is what protection costs when nothing happens.
type Price struct {
	Interval  float64   `json:"interval_s"`   // between checkpoints
	Plain     []float64 `json:"plain_s"`      // undisturbed runs under the MPI's own launcher
	Protected []float64 `json:"protected_s"`  // the run under lampause after each of them
	Memory    int64     `json:"memory_bytes"` // copies of the ranks' memory on all nodes, at most
	Disk      int64     `json:"disk_bytes"`   // images on all nodes, with replicas and older epochs, at most
}

// Percent returns how much longer the protected runs took: the median over the pairs, so
// that a machine whose speed drifts counts for little.
func (p Price) Percent() float64 {
	return (bench.Summarize(bench.Ratios(p.Protected, p.Plain)).Median - 1) * 100
}

// Result compares what the two jobs have computed.
type Result struct {
	Equal     bool  `json:"equal"`
	Bytes     int64 `json:"bytes"`               // that are equal, from the first on
	Unsettled bool  `json:"unsettled,omitempty"` // two plain runs differ, too
}

// Names of the files in the output directory.
const (
	FigureFile      = "story.svg"
	StoryFile       = "story.json"
	LampauseFile    = "lampause.out"
	RequeueFile     = "requeue.out"
	UndisturbedFile = "undisturbed.out"
)

// Version is the format version of StoryFile.
const Version = 1

// Save writes the story as JSON, for Load.
//
// Expected errors: those of writing the file; it is of a newer release.
func (s Story) Save(path string) error {
	if err := statefile.Format(Version).CheckFile(path); err != nil {
		return err
	}
	text, err := json.MarshalIndent(statefile.Format(Version).Stamp(s), "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o666)
}

// Load reads a Story that was saved as JSON.
//
// Expected errors: those of reading the file; it holds no story, or one of a newer release.
func Load(path string) (Story, error) {
	var s Story
	text, err := usertext.ReadResult(path)
	if err != nil {
		return s, fmt.Errorf("read the story: %w", err)
	}
	if err := statefile.Format(Version).Check(path, text); err != nil {
		return s, err
	}
	err = json.Unmarshal(text, &s)
	if err == nil && (s.Lampause.End() <= 0 || s.Requeue.End() <= 0 || len(bench.Ratios(s.Price.Protected, s.Price.Plain)) == 0) {
		err = errors.New("runs are missing")
	}
	if err != nil {
		return s, fmt.Errorf("%s is no %s of lam bench story: %w", path, StoryFile, err)
	}
	return s, nil
}
