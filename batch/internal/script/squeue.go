package script

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/registry"
)

// squeueOptions lacks those that print no single table, such as --iterate: with them, the original runs as it is.
const squeueOptions = "account,A= all,a array,r array-unique clusters,M= expand-patterns federation format,o= Format,O= hide jobs,j? " +
	"json? licenses,L= local long,l me name,n= noconvert nodelist,w= noheader,h partition,p= priority,P qos,q= reservation,R= " +
	"sibling sort,S= start states,t= steps,s? users,u= yaml?"

// stepFormat is the default of squeue --steps.
const stepFormat = "%.15i %.8j %.9P %.8u %.9M %N"

// query is a command line of squeue.
type query struct {
	args  []string // without the format and the list of steps
	table table
	steps bool
	ids   []string // the list of steps
	dated bool     // the date comes first
	whole bool     // it prints all fields, in their full length
}

func parseQuery(args []string, getenv func(string) string) (q query, err error) {
	given, operands, err := getopt(args, squeueOptions)
	values := map[string]string{}
	for _, g := range given {
		switch values[g.Name] = g.Value; g.Name {
		case "steps":
			q.steps, q.args = true, append(q.args, "--steps")
		case "json", "yaml":
			q.whole = true
		case "format", "Format", "long":
		default:
			q.args = append(q.args, strings.TrimSuffix("--"+g.Name+"="+g.Value, "="))
		}
	}
	list := values["steps"]
	if _, jobs := values["jobs"]; q.steps && !jobs && len(operands) > 0 {
		list, operands = operands[0], operands[1:]
	}
	q.args, q.ids = append(q.args, operands...), strings.Fields(strings.ReplaceAll(list, ",", " "))
	short, long := values["format"], values["Format"]
	_, fixed := values["long"]
	q.dated = fixed && !slices.Contains(q.args, "--noheader")
	if short+long == "" && !fixed {
		short, long = getenv("SQUEUE_FORMAT"), getenv("SQUEUE_FORMAT2")
	}
	if short+long == "" && q.steps {
		short = stepFormat
	}
	q.table, q.whole = parseTable(short, long), q.whole || short == "%all"
	return q, err
}

// squeue runs the original, cmd, and corrects what Slurm does not know: the script's path and its steps.
func squeue(ctx context.Context, cmd *exec.Cmd, job variables, dir string) error {
	q, err := parseQuery(cmd.Args[1:], os.Getenv)
	own, _ := job.splitSteps(q.ids)
	hasPath := slices.ContainsFunc(q.table.columns, func(c column) bool { return c.name == "o" || c.name == "command" })
	if q.whole {
		return showJob(cmd, dir)
	}
	if err != nil || !q.steps && !hasPath || len(q.ids) > 0 && len(own) == 0 {
		return become(cmd)
	}
	var running []registry.Grant
	if q.steps {
		if _, running, err = job.steps(ctx); err != nil {
			return fmt.Errorf("squeue: %w", err)
		}
	}
	cmd.Args = slices.Concat(cmd.Args[:1], []string{q.table.option(q.steps)}, q.args)
	text, err := outputWithPath(cmd, dir)
	out := q.table.print(text, func(id string, cells []string) (rows [][]string) {
		if of, ok := strings.CutSuffix(id, ".batch"); ok && job.isOwnJob(of) {
			for _, s := range running {
				if len(q.ids) == 0 || slices.Contains(own, s.ID) {
					rows = append(rows, stepRow(q.table.columns, cells, of, s))
				}
			}
		}
		heading := !strings.Contains(id, ".")
		if _, carrier := job.ownStep(id); !carrier && (heading || len(q.ids) == 0 || slices.Contains(q.ids, id)) {
			rows = append(rows, cells)
		}
		return rows
	})
	if q.dated {
		out = time.Now().Format("Mon Jan 02 15:04:05 2006\n") + out
	}
	_, werr := io.WriteString(os.Stdout, out)
	return cmp.Or(err, werr)
}

// stepRow returns the cells of a step. What all steps of a job share comes from those of the batch step.
func stepRow(columns []column, batch []string, job string, s registry.Grant) []string {
	var nodes []string
	cells, cpus := slices.Clone(batch), 0
	for _, share := range s.Layout {
		nodes, cpus = append(nodes, share.Node.Name), cpus+len(share.CPUs)
	}
	for i, c := range columns {
		switch c.name {
		case "i", "stepid":
			cells[i] = job + "." + strconv.Itoa(s.ID)
		case "j", "stepname":
			cells[i] = s.Srun.Name
		case "N", "nodes":
			cells[i] = layout.Hostlist(nodes)
		case "A", "numtasks", "numtask":
			cells[i] = strconv.Itoa(s.Layout.Tasks())
		case "numcpus":
			cells[i] = strconv.Itoa(cpus)
		case "S", "starttime":
			cells[i] = s.Began.Local().Format("2006-01-02T15:04:05")
		case "M", "timeused":
			cells[i] = elapsed(int(max(time.Since(s.Began), 0) / time.Second))
		}
	}
	return cells
}

// elapsed writes seconds as [[DAYS-]HOURS:]MINUTES:SECONDS.
func elapsed(s int) string {
	switch {
	case s >= 86400:
		return fmt.Sprintf("%d-%02d:%02d:%02d", s/86400, s/3600%24, s/60%60, s%60)
	case s >= 3600:
		return fmt.Sprintf("%d:%02d:%02d", s/3600, s/60%60, s%60)
	}
	return fmt.Sprintf("%d:%02d", s/60, s%60)
}
