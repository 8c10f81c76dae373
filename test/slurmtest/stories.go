package slurmtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// Story is a test that shares a cluster with others.
type Story struct {
	Name  string
	Nodes int // reserved for this story
	Tell  func(*testing.T, *Cluster)
	// Leaves is a regular expression for the files that its jobs are known to leave to the epilog.
	Leaves string
}

// Sample is tier.Sample for stories.
func Sample(t testing.TB, n int, stories ...Story) []Story {
	t.Helper()
	return tier.Sample(t, n, stories, func(s Story) string { return s.Name })
}

// Beside runs stories in parallel, as they mostly wait for Slurm; those for which no nodes
// are free yet come later. Each has a cluster with nodes and a directory of its own. Programs
// in Dir are in the PATH of all jobs.
func (c *Cluster) Beside(t *testing.T, stories ...Story) {
	t.Helper()
	free := make(chan string, len(c.Nodes))
	for _, n := range c.Nodes {
		free <- n
	}
	var all sync.WaitGroup
	defer all.Wait()
	for _, s := range stories {
		part := *c
		part.Dir, part.Nodes = filepath.Join(c.Dir, s.Name), nil
		for range s.Nodes {
			part.Nodes = append(part.Nodes, <-free)
		}
		slices.SortFunc(part.Nodes, func(a, b string) int { return slices.Index(c.all, a) - slices.Index(c.all, b) }) // as Slurm has them
		if err := os.Mkdir(part.Dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(part.Dir, c.uid, c.gid); err != nil {
			t.Fatal(err)
		}
		all.Go(func() { // not t.Parallel, which runs only as many at once as there are processors
			t.Run(s.Name, func(t *testing.T) {
				part.t = t
				defer part.tidy(regexp.MustCompile(`(?m)^(` + s.Leaves + `)$\n?`))
				s.Tell(t, &part)
			})
			for _, n := range part.Nodes {
				free <- n
			}
		})
	}
}

// tidy leaves the nodes as they were. Its jobs have to end in order: what they leave to the epilog
// is an error, unless it is known.
func (c *Cluster) tidy(known *regexp.Regexp) {
	c.t.Helper()
	if len(c.jobs) > 0 {
		c.output(c.Command("scancel", append([]string{"--quiet"}, c.jobs...)...))
	}
	for _, n := range c.Nodes {
		if c.machines[n].on {
			c.awaitIdle(n)
		} else {
			c.PowerOn(n)
		}
		notes, _ := filepath.Glob(c.top + "/etc/left.*." + n) // the pattern is good
		for _, name := range notes {
			if text, err := os.ReadFile(name); err != nil || len(known.ReplaceAll(text, nil)) > 0 {
				c.t.Errorf("%s: %v\n%s", filepath.Base(name), err, text)
			}
			if err := os.Remove(name); err != nil {
				c.t.Error(err)
			}
		}
	}
}

// others are the nodes that jobs submitted here must not run on.
func (c *Cluster) others() []string {
	return slices.DeleteFunc(slices.Clone(c.all), func(n string) bool { return slices.Contains(c.Nodes, n) })
}
