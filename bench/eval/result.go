// Package eval measures what protection costs and what it saves, as the job-pause paper
// did (IPDPS'07): NAS programs on chosen numbers of nodes, in turns under the own launcher
// of their MPI, under lampause, with exactly one checkpoint, and with the loss of a node
// and a restart of the whole job. Every run has to verify its result.
//
// Its Result is a file that people keep and compare with others; package report draws it.
package eval

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
)

// Version is the version of Result as a file. It rises when a field changes its meaning.
const Version = 1

// Result is one evaluation.
type Result struct {
	Version int           `json:"version"`
	Lam     string        `json:"lam"`     // the version of lampause
	Machine bench.Machine `json:"machine"` // on which the command ran
	Cluster string        `json:"cluster"` // what the programs ran on, in words
	Rounds  int           `json:"rounds"`  // runs of each kind that were asked for
	TookS   float64       `json:"took_s"`
	Stopped string        `json:"stopped,omitempty"` // why it is not complete
	Cases   []*Case       `json:"cases"`
}

// Case is one program of one class on one number of nodes. An empty Sample was not
// measured; Missing says why.
type Case struct {
	Program string `json:"program"` // cg.A
	NPB     bool   `json:"npb"`     // the user's own binary, not the program of this repository
	MPI     string `json:"mpi"`
	Nodes   int    `json:"nodes"`
	Ranks   int    `json:"ranks"`

	// Run times in seconds, as the program reports them. Values at one index are of one round.
	PlainS bench.Sample `json:"plain_s,omitzero"` // under the MPI's own launcher
	LamS   bench.Sample `json:"lam_s,omitzero"`   // under lampause, without checkpoints

	// What exactly one checkpoint adds to the same round's run without checkpoints. These are whole
	// runs, from the launcher's start to its end: programs time only a part of themselves.
	CostS       bench.Sample `json:"cost_s,omitzero"`
	CostPercent bench.Sample `json:"cost_percent,omitzero"`

	// DurableS is the time from its order until it is committed. HeldMS is the stall, plus the most that
	// a rank waited for a core until then; it is known on a local cluster only.
	DurableS bench.Sample `json:"durable_s,omitzero"`
	HeldMS   bench.Sample `json:"held_ms,omitzero"`

	StallMS bench.Sample `json:"stall_ms,omitzero"` // how long ranks were frozen for it
	FirstMB bench.Sample `json:"first_mb,omitzero"` // its images, of all ranks together
	NextMB  bench.Sample `json:"next_mb,omitzero"`  // what a second one writes, a tenth of the run after a first

	// After the loss of a node, in milliseconds. Recovery has the phases in the words of
	// `lam job`: detect, agree, stop, files, rollback, restore, rewire, refill, fence, total.
	Recovery  map[string]bench.Sample `json:"recovery_ms,omitempty"`
	PauseMS   bench.Sample            `json:"pause_ms,omitzero"`   // the job pause, without detection and fence
	RestartMS bench.Sample            `json:"restart_ms,omitzero"` // the whole job from its images
	RebootMS  bench.Sample            `json:"reboot_ms,omitzero"`  // a new runtime before that

	Missing []string `json:"missing,omitempty"`
}

// Name names a case in tables and messages.
func (c *Case) Name() string { return fmt.Sprintf("%s on %d", c.Program, c.Nodes) }

// miss notes once why something was not measured.
func (c *Case) miss(why string) {
	if !slices.Contains(c.Missing, why) {
		c.Missing = append(c.Missing, why)
	}
}

// Ratio is the run time under lampause over that under the MPI's own launcher, round by round.
func (c *Case) Ratio() bench.Sample {
	return bench.Summarize(bench.Ratios(c.LamS.Values, c.PlainS.Values))
}

// Read reads the file of an evaluation.
//
// Expected errors: those of the file; it holds no evaluation, or one of a later version.
func Read(path string) (Result, error) {
	text, err := usertext.ReadResult(path)
	if err != nil {
		return Result{}, err
	}
	r, err := parse(text)
	if err != nil {
		return Result{}, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

func parse(text []byte) (Result, error) {
	const other = "not the result.json of lam bench"
	var r Result
	if err := statefile.Format(Version).Check("evaluation", text); err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("%s: %w", other, err)
	}
	if r.Version < 1 || len(r.Cases) == 0 || slices.Contains(r.Cases, nil) {
		return r, fmt.Errorf("%s: it has no cases", other)
	}
	for _, c := range r.Cases {
		// Recompute from the values, so that a run can be deleted from the file without updating the summaries.
		for _, s := range []*bench.Sample{
			&c.PlainS, &c.LamS, &c.CostS, &c.CostPercent, &c.DurableS, &c.HeldMS, &c.StallMS, &c.FirstMB, &c.NextMB, &c.PauseMS, &c.RestartMS, &c.RebootMS,
		} {
			*s = bench.Summarize(s.Values)
		}
		for phase, s := range c.Recovery {
			c.Recovery[phase] = bench.Summarize(s.Values)
		}
	}
	return r, nil
}

// Write writes the file of an evaluation.
//
// Expected errors: those of the file.
func (r Result) Write(path string) error {
	if err := statefile.Format(Version).CheckFile(path); err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
