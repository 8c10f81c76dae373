package script

import (
	"regexp"
	"slices"
)

var tasksOption = regexp.MustCompile(`^(--ntasks(=|$)|-[` + bareShort + `]*n)`)

// CountsTasks reports whether the command line has --ntasks.
func (c *Command) CountsTasks() bool { return slices.ContainsFunc(c.Options, tasksOption.MatchString) }

// CountsTasks reports whether an #SBATCH line has --ntasks.
func (s *Script) CountsTasks() bool {
	return slices.ContainsFunc(directives(s.text), tasksOption.MatchString)
}
