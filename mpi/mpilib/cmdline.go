package mpilib

import (
	"iter"
	"slices"
	"strings"
)

// Option is an option in a launcher's command line.
type Option struct {
	Name   string   // without dashes and "=VALUE"
	Values []string // too few if the command line ends early
	Words  []string // as written; part of the command line
}

// CutSegment cuts args at the first ":", which every launcher takes for the end of a program's arguments.
func CutSegment(args []string) (segment, rest []string, found bool) {
	if i := slices.Index(args, ":"); i >= 0 {
		return args[:i], args[i+1:], true
	}
	return args, nil, false
}

// StartsWithOption reports whether the first of args is an option. "--" is none: it announces the program.
func StartsWithOption(args []string) bool {
	return len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "-" && args[0] != "--"
}

// CutOption cuts off the option with which args start. count is ValueCount, or its counterpart for further options.
// An unknown option gets no values.
func CutOption(args []string, count func(name string) (int, bool)) (o Option, rest []string) {
	name, value, joined := strings.Cut(strings.TrimPrefix(args[0][1:], "-"), "=")
	if joined {
		return Option{name, []string{value}, args[:1:1]}, args[1:]
	}
	n, _ := count(name)
	if (name == "env" || name == "genv") && len(args) > 1 && strings.Contains(args[1], "=") {
		n = 1 // NAME=VALUE
	}
	end := min(1+n, len(args))
	return Option{name, args[1:end:end], args[:end:end]}, args[end:]
}

// Options yields the options among a launcher's arguments, each with the index of its first word. In each segment it
// stops at the program. It also stops at an unknown option, after which any word may be the program.
func Options(args []string) iter.Seq2[int, Option] {
	return func(yield func(int, Option) bool) {
		for start := 0; start < len(args); {
			segment, _, _ := CutSegment(args[start:])
			for words := segment; StartsWithOption(words); {
				o, rest := CutOption(words, ValueCount)
				if !o.hasKnownEnd() {
					break
				}
				if !yield(start+len(segment)-len(words), o) {
					return
				}
				words = rest
			}
			start += len(segment) + 1
		}
	}
}

// hasKnownEnd reports whether a word with a dash that follows the option is another option.
func (o Option) hasKnownEnd() bool {
	_, known := ValueCount(o.Name)
	return known || hasWord(withValueInSome, o.Name)
}

// ReplaceOptions returns a copy of a launcher's arguments in which replace has chosen the words for each of Options.
func ReplaceOptions(args []string, replace func(Option) []string) []string {
	var out []string
	copied := 0
	for at, o := range Options(args) {
		out = append(append(out, args[copied:at]...), replace(o)...)
		copied = at + len(o.Words)
	}
	return append(out, args[copied:]...)
}

// Variable returns the environment variable that the option sets for the ranks, or for which the option stands.
func (o Option) Variable() (name, value string, ok bool) {
	switch n := len(o.Values); {
	case n == 1 && o.Name == "iface":
		return "HYDRA_IFACE", o.Values[0], true
	case n == 1 && hasWord("x env genv", o.Name):
		return strings.Cut(o.Values[0], "=")
	case n == 2 && hasWord("env genv", o.Name):
		return o.Values[0], o.Values[1], true
	case n == 2 && hasWord(mcaOptions, o.Name):
		return "OMPI_MCA_" + o.Values[0], o.Values[1], true
	}
	return "", "", false
}

// WithValue returns the words of an option that has a Variable, with another value for that variable.
func (o Option) WithValue(value string) []string {
	_, old, _ := o.Variable()
	words := slices.Clone(o.Words)
	words[len(words)-1] = strings.TrimSuffix(words[len(words)-1], old) + value
	return words
}
