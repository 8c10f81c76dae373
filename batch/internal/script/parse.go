package script

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/system"
)

// Command is a command line of lam sbatch, qsub or bsub.
type Command struct {
	Options []string // of the submit command
	Own     []string // of lam
	Script  []string // the operands, such as a script and its arguments
}

// Parser splits such command lines. It leaves it to the submit command to judge its options.
type Parser struct {
	Scheduler system.Scheduler
	Own       *pflag.FlagSet // the options of lam
	NoScript  bool           // the first operand is not the name of a script
}

// Parse joins a long option and its value: if it takes none after all, the submit command fails rather than submit that
// word as the script.
//
// Expected errors: one for users, about a missing value.
func (p Parser) Parse(ctx context.Context, args []string) (c Command, _ error) {
	help := sync.OnceValue(func() []byte {
		text, _ := submitCommand(ctx, p.Scheduler.Traits().Submit, nil, "--help").Output() // the submission reports a broken command
		return text
	})
	missing := ""
	options, operands := system.SplitOptions(args, func(args []string) int {
		n := p.countValues(args, help)
		if len(args) <= n {
			missing = args[0]
		}
		return n
	})
	for _, o := range options {
		name, _, _ := strings.Cut(o[0], "=")
		switch name, long := strings.CutPrefix(name, "--"); {
		case !long:
			c.Options = append(c.Options, o...)
		case p.Own.Lookup(name) != nil || strings.HasPrefix(name, "lam-"):
			c.Own = append(c.Own, strings.Join(o, "="))
		default:
			c.Options = append(c.Options, strings.Join(o, "="))
		}
	}
	if c.Script = operands; missing != "" {
		return c, fmt.Errorf("option %s needs a value, or is unknown", missing)
	}
	return c, nil
}

// countValues returns how many words after the option args[0] belong to it.
func (p Parser) countValues(args []string, help func() []byte) int {
	name, long := strings.CutPrefix(args[0], "--")
	if !long {
		return p.Scheduler.CountValues(args)
	}
	takes, next := false, ""
	if len(args) > 1 && !p.NoScript {
		next = args[1]
	}
	if flag := p.Own.Lookup(name); flag != nil {
		takes = flag.NoOptDefVal == ""
	} else if s, ok := p.Scheduler.(system.LongOptions); ok && !strings.Contains(name, "=") {
		takes = s.TakesValue(name, next, help)
	}
	if takes {
		return 1
	}
	return 0
}
