package step

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/lampause/lampause/batch/internal/step/bind"
	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
)

// Plan is a step that has its number and its place.
type Plan struct {
	Job     *Job
	Options *options.Options
	ID      int
	Layout  layout.Layout
}

// name is JOB.STEP.
func (p *Plan) name() string { return p.Job.ID + "." + strconv.Itoa(p.ID) }

// dir is the tasks' working directory.
func (p *Plan) dir() string { return within(p.Job.Dir, p.Options.Dir) }

// makesDirs reports whether the site's Slurm creates the directories of output files.
func (p *Plan) makesDirs() bool { return !p.Job.Site.Before(23, 2) }

// Launches returns what each node has to run. It starts nothing.
//
// Expected errors: those of the file of --multi-prog.
func (p *Plan) Launches() ([]*node.Launch, error) {
	o, size := p.Options, p.Layout.Tasks()
	commands, err := p.commands()
	if err != nil {
		return nil, err
	}
	env := p.stepVariables()
	stdin, stdout, stderr := p.routes()
	var launches []*node.Launch
	for id, share := range p.Layout {
		l := &node.Launch{
			Share: share, Env: nodeVariables(env, id, share), Dir: p.dir(), Umask: p.Job.Umask, Binding: bind.NewPolicy(o, p.Job.Site),
			Prolog: o.TaskProlog, Epilog: o.TaskEpilog, Unbuffered: o.Unbuffered, Append: o.Append, MakeDirs: p.makesDirs(),
		}
		for local, rank := range share.Ranks {
			t := node.Task{
				Rank: rank, Argv: commands[rank],
				Env:   map[string]string{"SLURM_PROCID": strconv.Itoa(rank), "SLURM_LOCALID": strconv.Itoa(local)},
				Stdin: p.taskFile(stdin, id, rank), Stdout: p.taskFile(stdout, id, rank), Stderr: p.taskFile(stderr, id, rank),
			}
			if o.Label {
				t.Label = fmt.Sprintf("%*d: ", len(strconv.Itoa(size-1)), rank)
			}
			l.Tasks = append(l.Tasks, t)
		}
		launches = append(launches, l)
	}
	return launches, nil
}

// routes returns where the three standard streams go. Errors follow the output unless told otherwise.
func (p *Plan) routes() (stdin, stdout, stderr route) {
	o, size := p.Options, p.Layout.Tasks()
	return newRoute(o.Input, size), newRoute(o.Output, size), newRoute(cmp.Or(o.Error, o.Output), size)
}
