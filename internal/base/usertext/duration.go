package usertext

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"time"
)

// Day is the unit d of a duration.
const Day = 24 * time.Hour

// clockForms turn the forms of sbatch --time into days and a Go duration.
var clockForms = []struct {
	form *regexp.Regexp
	into string
}{
	{regexp.MustCompile(`^(?:(\d+)-)?(\d+):(\d+):(\d+)$`), "0${1}d${2}h${3}m${4}s"},
	{regexp.MustCompile(`^(\d+)-(\d+)(?::(\d+))?$`), "${1}d${2}h0${3}m"},
	{regexp.MustCompile(`^(\d+):(\d+)$`), "${1}m${2}s"},
}

var withDays = regexp.MustCompile(`^\+?([\d.]+)d([^+-]*)$`)

// ParseDuration reads a Go duration, which may begin with days, or a form of sbatch --time. It refuses a bare number
// other than 0, which Slurm reads as minutes and other systems as seconds.
//
// Expected errors: one that names the forms.
func ParseDuration(text string) (time.Duration, error) {
	for _, f := range clockForms {
		text = f.form.ReplaceAllString(text, f.into)
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if m := withDays.FindStringSubmatch(text); m != nil {
		const century = 36500 * Day
		days, err1 := time.ParseDuration(m[1] + "h")
		rest, err2 := time.ParseDuration(cmp.Or(m[2], "0"))
		if err1 == nil && err2 == nil && days <= century/24 && rest <= century {
			return 24*days + rest, nil
		}
	}
	return 0, errors.New("want a duration such as 30s, 90m, 1d, 12:00:00 or 2-12:00:00")
}

// Span returns a duration for people, with two units at most, in a form that ParseDuration reads.
func Span(d time.Duration) string {
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d.Round(time.Second) < time.Minute:
		return d.Round(time.Second).String()
	}
	units, unit := "ms", time.Second
	if d.Round(time.Second) >= time.Hour {
		units, unit = "hm", time.Minute
	}
	n := int64(d.Round(unit) / unit)
	if n%60 == 0 {
		return fmt.Sprintf("%d%c", n/60, units[0])
	}
	return fmt.Sprintf("%d%c%02d%c", n/60, units[0], n%60, units[1])
}

// Duration is the value of a flag that ParseDuration reads, for the packages flag and pflag.
type Duration time.Duration

// DurationFlag sets *d to its default, and returns it as the value of a flag.
func DurationFlag(d *time.Duration, value time.Duration) *Duration {
	*d = value
	return (*Duration)(d)
}

// Set implements flag.Value.
func (d *Duration) Set(text string) error {
	value, err := ParseDuration(text)
	if err == nil {
		*d = Duration(value)
	}
	return err
}

// String returns a text that Set accepts.
func (d *Duration) String() string {
	switch t := time.Duration(*d); {
	case t == 0:
		return "0"
	case t > 0 && t%Day == 0:
		return fmt.Sprintf("%dd", t/Day)
	default:
		return t.String()
	}
}

// Type names the kind of value in help texts.
func (*Duration) Type() string { return "duration" }
