package step

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// broadcast copies a file to nodes.
type broadcast struct {
	source            string
	hosts             []string
	target            func(host string) string
	replace, preserve bool
}

// broadcastProgram follows --bcast, and has the tasks run the copies.
func (p *Plan) broadcastProgram(ctx context.Context, launches []*node.Launch) error {
	o := p.Options
	if !o.IsSet("bcast") {
		return nil
	}
	if o.MultiProg {
		return errors.New("--bcast cannot be combined with --multi-prog: copy the programs with sbcast")
	}
	b := broadcast{source: node.FindProgram(o.Program[0], p.dir(), p.Job.Env["PATH"]), replace: true, preserve: true}
	b.target = func(host string) string {
		path := within(cmp.Or(p.Job.Site.BroadcastDir(), p.dir()), o.Broadcast)
		if o.Broadcast == "" || strings.HasSuffix(path, "/") {
			path = strings.TrimSuffix(path, "/") + "/slurm_bcast_" + p.name() + "_" + host
		}
		return path
	}
	for _, l := range launches {
		b.hosts = append(b.hosts, l.Share.Node.Name)
		for i := range l.Tasks {
			l.Tasks[i].Argv = append([]string{b.target(l.Share.Node.Name)}, o.Program[1:]...)
		}
	}
	return b.run(ctx, p.Job)
}

// Source: sbcast(1) of Slurm 22.05 to 26.05. The last line only tunes Slurm's transfer.
var sbcastOptions = []options.Syntax{
	"force,f", "preserve,p", "nodelist,w=", "jobid,j=", "send-libs?", "no-allocation,Z", "help", "usage", "version,V",
	"compress,C?", "exclude=", "fanout=", "treewidth,F=", "size,s=", "timeout,t=", "verbose,v",
}

func sbcast(ctx context.Context, args []string) (int, error) {
	given, files, err := sbcastArguments(args)
	has := func(name string) bool { _, ok := given[name]; return ok }
	switch {
	case err != nil:
		return 0, err
	case has("help") || has("usage"):
		printHelp("sbcast [OPTIONS] SOURCE DEST")
		return 0, nil
	case has("version"):
		printVersion()
		return 0, nil
	case len(files) != 2:
		return 0, errors.New("two files are needed: sbcast [OPTIONS] SOURCE DEST")
	case has("send-libs") && !slices.Contains([]string{"no", "n"}, strings.ToLower(given["send-libs"])):
		return 0, errors.New("option --send-libs: not supported under lampause: copy each library with sbcast")
	case has("no-allocation") || has("jobid") && given["jobid"] != os.Getenv("SLURM_JOB_ID"):
		return 0, errors.New("options --jobid and --no-allocation: not supported under lampause: files go to the job of the script")
	}
	job, err := ReadJob(os.Environ())
	if err != nil {
		return 0, err
	}
	target := within(cmp.Or(job.Site.BroadcastDir(), job.Dir), files[1])
	if strings.HasSuffix(target, "/") {
		target += filepath.Base(files[0])
	}
	b := broadcast{source: files[0], target: func(string) string { return target }, replace: has("force"), preserve: has("preserve")}
	if b.hosts, err = hostfile.Expand("--nodelist", given["nodelist"]); err != nil {
		return 0, err
	}
	if b.hosts == nil {
		for _, n := range job.Nodes {
			b.hosts = append(b.hosts, n.Name)
		}
	}
	return 0, b.run(ctx, job)
}

// sbcastArguments reads the input variables, and options before, between and after the files.
func sbcastArguments(args []string) (given map[string]string, files []string, err error) {
	given = map[string]string{}
	for name, variable := range map[string]string{"force": "SBCAST_FORCE", "preserve": "SBCAST_PRESERVE", "send-libs": "SBCAST_SEND_LIBS"} {
		if value, ok := os.LookupEnv(variable); ok {
			given[name] = value
		}
	}
	for {
		found, rest, err := options.Getopt(args, sbcastOptions)
		for _, g := range found {
			given[g.Name] = g.Value
		}
		if len(rest) == 0 || slices.Contains(args[:len(args)-len(rest)], "--") {
			return given, append(files, rest...), err
		}
		files, args = append(files, rest[0]), rest[1:]
	}
}

func (b broadcast) run(ctx context.Context, job *Job) error {
	f, err := os.Open(b.source)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	var conns []*node.Conn
	for _, host := range b.hosts {
		if !job.Nodes.Has(host) {
			return fmt.Errorf("node %s does not belong to this job", host)
		}
		conn, err := job.dial(ctx, host)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }() // pipes
		store := &node.Store{Path: b.target(host), Mode: info.Mode().Perm(), Replace: b.replace}
		if b.preserve {
			store.Modified = info.ModTime()
		}
		conn.Send(node.Order{Store: store})
		conns = append(conns, conn)
	}
	if err := awaitReports(conns); err != nil { // all are ready, so none finds another's copy in a shared directory
		return err
	}
	for buffer, end := make([]byte, chunkSize), false; !end; {
		n, err := f.Read(buffer)
		if end = errors.Is(err, io.EOF); err != nil && !end {
			return err
		}
		for _, conn := range conns {
			conn.Send(node.Order{Data: buffer[:n], DataEnd: end})
		}
	}
	return awaitReports(conns)
}

func awaitReports(conns []*node.Conn) (first error) {
	for _, conn := range conns {
		_, err := conn.Receive()
		first = cmp.Or(first, err)
	}
	return first
}
