package options

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Given is an option as it stands on a command line.
type Given struct {
	Name  string // the full long name
	Value string
	// Words are the words that it came from. Of short options that share a word, the last has them.
	Words []string
}

// Syntax describes an option: "ntasks,n=" has a short form and needs a value, "nice?" may have a value in
// the same word, and "exact" has none.
type Syntax string

// Name returns the long name.
func (s Syntax) Name() string {
	name, _, _ := strings.Cut(strings.TrimRight(string(s), "=?"), ",")
	return name
}

func (s Syntax) short() string {
	_, letter, _ := strings.Cut(strings.TrimRight(string(s), "=?"), ",")
	return letter
}

func (s Syntax) needsValue() bool  { return strings.HasSuffix(string(s), "=") }
func (s Syntax) allowsValue() bool { return s.needsValue() || strings.HasSuffix(string(s), "?") }

// Scan splits a command line of srun into options and the program, which may be missing. It does not judge
// the options. The extra ones are the caller's, and cannot be abbreviated.
//
// Expected errors: as Getopt; a heterogeneous step.
func Scan(args []string, extra ...Syntax) (given []Given, program []string, err error) {
	given, program, err = Getopt(args, Known(), extra...)
	if err == nil && slices.Contains(program, ":") {
		return nil, nil, errors.New(`heterogeneous steps ("a : b") are not supported: use --multi-prog`)
	}
	return given, program, err
}

// UnknownError is the name of a long option that is not known.
type UnknownError string

// Error implements error.
func (e UnknownError) Error() string { return fmt.Sprintf("unknown option %q", "--"+string(e)) }

// Word returns the option as one word.
func (g Given) Word() string {
	if g.Value == "" && !slices.ContainsFunc(Known(), func(s Syntax) bool { return s.Name() == g.Name && s.needsValue() }) {
		return "--" + g.Name
	}
	return "--" + g.Name + "=" + g.Value
}

// Getopt reads options up to the first other word, by the rules of getopt_long(3).
//
// Expected errors: one that names an option that is unknown or ambiguous, or whose value is missing or unwanted.
func Getopt(args []string, known []Syntax, extra ...Syntax) (given []Given, rest []string, err error) {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "-" {
		if args[0] == "--" {
			return given, args[1:], nil
		}
		var found []Given
		var takesNext bool
		if word, isLong := strings.CutPrefix(args[0], "--"); isLong {
			found, takesNext, err = longOption(word, known, extra)
		} else {
			found, takesNext, err = shortOptions(args[0][1:], known)
		}
		if err != nil {
			return nil, nil, err
		}
		last, words := &found[len(found)-1], 1
		if takesNext {
			if len(args) == 1 {
				return nil, nil, fmt.Errorf("option %s: its value is missing", args[0])
			}
			last.Value, words = args[1], 2
		}
		last.Words = slices.Clone(args[:words])
		given, args = append(given, found...), args[words:]
	}
	return given, args, nil
}

func longOption(word string, known, extra []Syntax) (found []Given, takesNext bool, err error) {
	name, value, hasValue := strings.Cut(word, "=")
	matches := slices.DeleteFunc(slices.Concat(known, extra), func(s Syntax) bool { return s.Name() != name })
	if len(matches) == 0 && name != "" {
		matches = slices.DeleteFunc(slices.Clone(known), func(s Syntax) bool { return !strings.HasPrefix(s.Name(), name) })
	}
	switch {
	case len(matches) == 0:
		return nil, false, UnknownError(name)
	case len(matches) > 1:
		return nil, false, fmt.Errorf("option --%s is ambiguous: it could be --%s or --%s", name, matches[0].Name(), matches[1].Name())
	case hasValue && !matches[0].allowsValue():
		return nil, false, fmt.Errorf("option --%s takes no value", matches[0].Name())
	}
	return []Given{{Name: matches[0].Name(), Value: value}}, !hasValue && matches[0].needsValue(), nil
}

func shortOptions(letters string, known []Syntax) (found []Given, takesNext bool, err error) {
	for ; letters != ""; letters = letters[1:] {
		i := slices.IndexFunc(known, func(s Syntax) bool { return s.short() == letters[:1] })
		if i < 0 {
			return nil, false, fmt.Errorf("unknown option %q", "-"+letters[:1])
		}
		if s := known[i]; s.allowsValue() {
			return append(found, Given{Name: s.Name(), Value: letters[1:]}), len(letters) == 1 && s.needsValue(), nil
		}
		found = append(found, Given{Name: known[i].Name()})
	}
	return found, false, nil
}
