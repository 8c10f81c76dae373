package commands

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/internal/base/usertext"
)

// addLimits adds the flags that bound a batch job.
func addLimits(f *pflag.FlagSet, l *carry.Limits) {
	f.Var(timeLimit{usertext.DurationFlag(&l.Time, 0)}, "lam-max-time", "store and end the job after this `TIME` in all runs together, such as 36h, 30d or 30-00:00:00 (default: no limit)")
	f.Var((*runCount)(&l.Runs), "lam-max-runs", "store and end the job after `N` runs (default: no limit)")
	f.Var(timeLimit{usertext.DurationFlag(&l.Keep, 7*usertext.Day)}, "lam-keep", "`TIME` for which a failed or cancelled job keeps its last checkpoint; 0 removes it at once")
}

// timeLimit is a duration that is not negative.
type timeLimit struct{ *usertext.Duration }

func (l timeLimit) Set(text string) error {
	if strings.HasPrefix(text, "-") {
		return errors.New("the time must not be negative")
	}
	return l.Duration.Set(text)
}

// runCount is a number that is not negative.
type runCount int

func (n *runCount) Set(text string) error {
	v, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return errors.New("want a number of runs, or 0 for no limit")
	}
	*n = runCount(v)
	return nil
}

func (n *runCount) String() string { return strconv.Itoa(int(*n)) }

func (*runCount) Type() string { return "int" }
