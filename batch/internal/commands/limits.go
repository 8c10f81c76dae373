package commands

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/carry"
)

// addLimits adds the flags that bound a batch job.
func addLimits(f *pflag.FlagSet, l *carry.Limits) {
	l.Keep = 7 * day
	f.Var((*longDuration)(&l.Time), "lam-max-time", "store and end the job after this `TIME` in all runs together, such as 36h, 30d or 30-00:00:00 (default: no limit)")
	f.Var((*runCount)(&l.Runs), "lam-max-runs", "store and end the job after `N` runs (default: no limit)")
	f.Var((*longDuration)(&l.Keep), "lam-keep", "`TIME` for which a failed job keeps its last checkpoint; 0 removes it at once")
}

const day = 24 * time.Hour

// longDuration is a duration that may have days, or the form of sbatch --time. A bare number is refused, as Slurm
// reads it as minutes and other systems as seconds.
type longDuration time.Duration

// durationForms turn these into days and a Go duration.
var durationForms = []struct {
	form *regexp.Regexp
	into string
}{
	{regexp.MustCompile(`^(?:(\d+)-)?(\d+):(\d+):(\d+)$`), "0${1}d${2}h${3}m${4}s"},
	{regexp.MustCompile(`^(\d+)-(\d+)(?::(\d+))?$`), "${1}d${2}h0${3}m"},
	{regexp.MustCompile(`^(\d+):(\d+)$`), "${1}m${2}s"},
}

func (d *longDuration) Set(text string) error {
	for _, f := range durationForms {
		text = f.form.ReplaceAllString(text, f.into)
	}
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		days, rest = "0", text
	}
	whole, err1 := time.ParseDuration(days + "h")
	part, err2 := time.ParseDuration(cmp.Or(rest, "0"))
	const century = 36500 * day
	if text == "" || err1 != nil || err2 != nil || whole < 0 || part < 0 || whole > century/24 || part > century {
		return errors.New("want a time such as 90m, 36h, 30d or 30-00:00:00")
	}
	*d = longDuration(24*whole + part)
	return nil
}

func (d *longDuration) String() string {
	switch t := time.Duration(*d); {
	case t == 0:
		return "0"
	case t%day == 0:
		return fmt.Sprintf("%dd", t/day)
	default:
		return t.String()
	}
}

func (*longDuration) Type() string { return "time" }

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
