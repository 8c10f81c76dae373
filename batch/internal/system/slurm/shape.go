package slurm

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Shape returns what this run has.
func (s *Job) Shape() system.Shape {
	n, _ := strconv.Atoi(s.Getenv("SLURM_JOB_NUM_NODES"))
	return system.Shape{Nodes: n, First: s.Getenv("SLURMD_NODENAME")}
}

// KeepShape has Requeue ask for nodes that suit a program which began in first.
func (s *Job) KeepShape(first system.Shape) { s.first = first }

// requestNodeCount keeps Slurm from spreading a requeued job, as the processes of a node stay together. Fewer
// nodes can share the work, so a range stays until Slurm has exceeded the first count.
func (s *Job) requestNodeCount(ctx context.Context) {
	if n := s.first.Nodes; n == 1 || n > 0 && s.Shape().Nodes > n {
		_ = s.update(ctx, fmt.Sprintf("NumNodes=%d-%d", n, n)) // else the next run makes do
	}
}

var (
	nodeFeatures     = regexp.MustCompile(`(?ms)^NodeName=(\S+).*?ActiveFeatures=(\S*)`)
	simpleConstraint = regexp.MustCompile(`(?m)^ *Features=(\(null\)|[\w.&|()-]+) `)
)

// RequestFeatures has a job that is requeued for lack of a processor ask for one more feature of its first node, as
// sites name kinds of processor so. That is the most common one which this node lacks: others may name a rack.
func (s *Job) RequestFeatures(ctx context.Context) {
	nodes, _ := s.Control(ctx, "show", "node") // without an answer nothing matches
	features, count := map[string][]string{}, map[string]int{}
	for _, m := range nodeFeatures.FindAllStringSubmatch(nodes, -1) {
		features[m[1]] = strings.Split(m[2], ",")
		for _, name := range features[m[1]] {
			count[name]++
		}
	}
	best, most := "", max(1, len(features)/rarestShare)
	for _, name := range features[s.first.First] {
		if name != "(null)" && name != "" && count[name] > most && !slices.Contains(features[s.Getenv("SLURMD_NODENAME")], name) {
			best, most = name, count[name]
		}
	}
	record, _ := s.Control(ctx, "show", "job", s.ID())
	m := simpleConstraint.FindStringSubmatch(record)
	switch {
	case best == "" || m == nil: // a constraint that counts nodes stays as it is
		return
	case strings.Contains(m[1], "|") && !strings.HasPrefix(m[1], "("):
		best = "(" + m[1] + ")&" + best
	case m[1] != "(null)":
		best = m[1] + "&" + best
	}
	_ = s.update(ctx, "Features="+best) // else nodes are tried in turn
}

// rarestShare excludes a feature that only one node has, or one in so many: the job could wait long for those.
const rarestShare = 20
