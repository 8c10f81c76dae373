package remote

import (
	"flag"
	"os"
)

// Options are the command line of a keeper.
type Options struct {
	Launcher   []string // run by the first keeper only
	Input      string   // the launcher's standard input; empty: the keeper's
	JoinOutput bool     // the launcher's standard error is the keeper's standard output
	Adopt      bool     // orphaned processes become children of the keeper, and so stay in its checkpoints
}

// Args returns the arguments that make the program such a keeper.
func (o Options) Args() []string {
	args := []string{Keeper}
	if o.Input != "" {
		args = append(args, "-input", o.Input)
	}
	if o.JoinOutput {
		args = append(args, "-join-output")
	}
	if o.Adopt {
		args = append(args, "-adopt")
	}
	return append(args, o.Launcher...)
}

func parseOptions(args []string) (o Options, err error) {
	f := flag.NewFlagSet(Keeper, flag.ContinueOnError)
	f.StringVar(&o.Input, "input", "", "the launcher's standard input")
	f.BoolVar(&o.JoinOutput, "join-output", false, "send the launcher's standard error to standard output")
	f.BoolVar(&o.Adopt, "adopt", false, "adopt orphaned processes")
	err = f.Parse(args)
	o.Launcher = f.Args()
	return o, err
}

// streams returns the launcher's standard streams.
func (o Options) streams() (files []*os.File, err error) {
	files = []*os.File{os.Stdin, os.Stdout, os.Stderr}
	if o.JoinOutput {
		files[2] = os.Stdout
	}
	if o.Input != "" {
		files[0], err = os.Open(o.Input)
	}
	return files, err
}
