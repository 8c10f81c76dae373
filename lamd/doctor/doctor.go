// Package doctor finds out what this machine offers: it tries what the local
// cluster, the pods and the checkpoint engine need, and names the cure for
// what is missing.
//
// Kernel features are tried, not guessed from versions, in the very nesting in
// which they are used later, and by the engine's own code. Run starts the
// sandbox of a job on one node. Then it re-executes the program as stage "cluster" in
// the namespaces of a local cluster's holder (U), which starts stage
// "supervisor" in those of a pod supervisor (S), which starts stage "pod" in
// those of a pod (R). Each stage prints its results as JSON lines. Nothing is
// left behind: all of it lives in the namespaces and ends with them. Package
// selftest goes further, and runs real jobs.
package doctor

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/mpi/fabriccheck"
)

// Status of a Result.
type Status string

// The statuses. Warn is for what has a drawback, and for what only something optional
// needs.
const (
	OK      Status = "OK"
	Warn    Status = "warn"
	Missing Status = "missing"
)

// Result is the outcome of one check.
type Result struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Detail string `json:"detail"`
	Cure   string `json:"cure,omitempty"` // what to do, unless Status is OK
	// Request is the part of the cure that takes root, in words that follow "please".
	Request string `json:"request,omitempty"`

	Verdict bool               `json:"verdict,omitempty"` // it comes from a real job, not from a single check
	Output  string             `json:"output,omitempty"`  // the commands of a failed test, and what they printed
	Facts   *map[string]string `json:"facts,omitempty"`   // see Facts; a pointer, so that Result stays comparable
}

// limit bounds all stages together.
const limit = 30 * time.Second

// Config says where to look.
type Config struct {
	// Stage starts this program again so that it calls RunStage with the name:
	// the program's path and its arguments.
	Stage func(name string) []string

	Runtime, State string // directories that a cluster would use; empty: not known

	// Host says that the machine is to be one of many hosts, and to have no local cluster. What users build programs with
	// may be elsewhere, and is not looked for.
	Host bool

	FabricSettings []string // variables for the check of RDMA, besides those of this process
}

// Run makes all checks. It takes a second or two.
func Run(ctx context.Context, c Config) []Result {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	kinds := namespaces()
	all := append(features(), kinds...)
	if Cure(all, OneNode) == "" { // else a job cannot start, for a reason that is known
		all = append(all, c.tryEngine(ctx)...)
	}
	if Healthy(kinds) && (c.Host || !ForbidsLocalCluster(kinds)) {
		all = append(all, c.stages(ctx)...)
	}
	all = append(all, limits()...)
	all = append(all, c.room()...)
	if all = append(all, jobNetwork()); c.Host {
		return all
	}
	if !ForbidsLocalCluster(kinds) {
		all = append(all, tun())
	}
	all = append(all, checkSite(ctx, fabriccheck.RDMA())...)
	all = append(all, programs(ctx)...)
	return append(all, mpiccOwner(ctx)...)
}

// Healthy reports whether nothing is missing.
func Healthy(all []Result) bool {
	return !slices.ContainsFunc(all, func(r Result) bool { return r.Status == Missing })
}

// result makes a Result of an attempt: OK with detail, or status with the
// error and the cure.
func result(check string, err error, detail string, status Status, cure string) Result {
	if err == nil {
		return Result{Check: check, Status: OK, Detail: detail}
	}
	return Result{Check: check, Status: status, Detail: err.Error(), Cure: cure}
}

// parse reads the lines of a stage. Lines that are no results are ignored.
func parse(out []byte) []Result {
	var all []Result
	lines := bufio.NewScanner(bytes.NewReader(out))
	for lines.Scan() {
		var r Result
		if json.Unmarshal(lines.Bytes(), &r) == nil && r.Check != "" {
			all = append(all, r)
		}
	}
	return all
}

func count(n uint64, unit string) string { return fmt.Sprintf("%d %s", n, unit) }
