package system

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Shape returns what this run has.
func (s *Slurm) Shape() Shape {
	n, _ := strconv.Atoi(s.getenv("SLURM_JOB_NUM_NODES"))
	return Shape{Nodes: n, First: s.getenv("SLURMD_NODENAME")}
}

// KeepShape has Requeue ask for nodes that suit a program which began in first.
func (s *Slurm) KeepShape(first Shape) { s.first = first }

// requestNodeCount keeps Slurm from spreading a requeued job, as the processes of a node stay together. Fewer
// nodes can share the work, so a range stays until Slurm has exceeded the first count.
func (s *Slurm) requestNodeCount(ctx context.Context, id string) {
	if n := s.first.Nodes; n == 1 || n > 0 && s.Shape().Nodes > n {
		_, _ = s.Control(ctx, "update", "JobId="+id, fmt.Sprintf("NumNodes=%d-%d", n, n)) // else the next run makes do
	}
}

var (
	activeFeatures   = regexp.MustCompile(`(?m)^ *ActiveFeatures=(\w\S*)`)
	simpleConstraint = regexp.MustCompile(`(?m)^ *Features=(\(null\)|[\w.&|-]+) `)
)

// RequestFeatures has a requeued job ask for the features of its first node, by which sites name kinds of
// processor. They imply a constraint that the job has, unless that counts nodes.
func (s *Slurm) RequestFeatures(ctx context.Context) {
	if s.first.First == "" {
		return
	}
	node, _ := s.Control(ctx, "show", "node", s.first.First) // without an answer nothing matches
	record, _ := s.Control(ctx, "show", "job", s.ID())
	if m := activeFeatures.FindStringSubmatch(node); m != nil && simpleConstraint.MatchString(record) {
		_, _ = s.Control(ctx, "update", "JobId="+s.ID(), "Features="+strings.ReplaceAll(m[1], ",", "&")) // else nodes are tried in turn
	}
}
