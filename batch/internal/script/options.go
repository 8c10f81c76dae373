package script

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// Options of sbatch that never take the next word. Source: sbatch(1) of Slurm 22.05 to 25.05.
const (
	bareShort = "hHIOQsvVW"
	bareLong  = "consolidate-segments contiguous exclusive get-user-env help hold ignore-pbs immediate nice no-kill no-requeue " +
		"oom-kill-step overcommit oversubscribe parsable propagate quiet reboot requeue resv-ports spread-job spread-segments " +
		"stepmgr test-only usage use-min-nodes verbose version wait x11"
)

var errHeterogeneous = errors.New("heterogeneous jobs are not supported: submit this one with sbatch")

// Command is a command line of lam sbatch.
type Command struct {
	Options []string // of sbatch, without --wrap
	Own     []string // of lam
	Script  []string // with its arguments; empty for standard input and --wrap
	Wrap    *string
	Signal  string
}

// Parse splits a command line. It leaves it to sbatch to judge sbatch's options. own has those of lam, and
// siteFlag reports whether an option is one that the site has added, and does not take the next word.
func Parse(args []string, own *pflag.FlagSet, siteFlag func(name, next string) bool) (c Command, err error) {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "-" {
		word := args[0]
		if args = args[1:]; word == "--" {
			break
		}
		long, isLong := strings.CutPrefix(word, "--")
		name, _, complete := strings.Cut(long, "=")
		flag := own.Lookup(name)
		switch {
		case !isLong:
			rest := strings.TrimLeft(word[1:], bareShort)
			complete = len(rest) != 1 || rest == "k"
		case complete:
		case name == "wrap": // the help of sbatch shows its value as optional, but it is not
		case flag != nil:
			complete = flag.NoOptDefVal != ""
		default:
			complete = isBare(name) || len(args) > 0 && siteFlag(name, args[0])
		}
		switch {
		case complete:
		case len(args) == 0:
			return c, fmt.Errorf("option %s needs a value", word)
		case isLong: // in one word: if it takes no value after all, sbatch fails rather than submit that as the script
			word, args = word+"="+args[0], args[1:]
		default:
			c.Options, args = append(c.Options, word, args[0]), args[1:]
			continue
		}
		c.add(word, flag != nil || strings.HasPrefix(name, "lam-"))
	}
	if c.Script = args; len(args) > 0 && args[0] == ":" {
		return c, errHeterogeneous
	}
	return c, nil
}

// isBare reports whether name is one of bareLong, or an abbreviation.
func isBare(name string) bool {
	return slices.ContainsFunc(strings.Fields(bareLong), func(full string) bool { return strings.HasPrefix(full, name) })
}

func (c *Command) add(word string, own bool) {
	name, value, _ := strings.Cut(word, "=")
	abbreviates := func(full string) bool { return len(name) > len("--x") && strings.HasPrefix(full, name) }
	switch {
	case own:
		c.Own = append(c.Own, word)
		return
	case abbreviates("--wrap"):
		c.Wrap = &value
		return
	case abbreviates("--signal"):
		c.Signal = value
	}
	c.Options = append(c.Options, word)
}

// directives returns the words of the #SBATCH lines before a script's first command.
func directives(text string) (words []string) {
	for line := range strings.Lines(text) {
		if !isComment(line) {
			break
		}
		if rest, ok := strings.CutPrefix(line, "#SBATCH"); ok {
			rest, _, _ = strings.Cut(rest, "#")
			words = append(words, strings.Fields(rest)...)
		}
	}
	return words
}

func isComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// option is an option of sbatch with its value.
type option struct {
	name  string // long, and maybe abbreviated; empty for a letter that lam need not know
	words []string
}

// is reports whether the option has one of some long names.
func (o option) is(names []string) bool {
	return len(o.name) > 1 && slices.ContainsFunc(names, func(full string) bool { return strings.HasPrefix(full, o.name) })
}

// split groups the words of Command.Options or of #SBATCH lines.
func split(words []string) (all []option) {
	long := map[byte]string{
		'a': "array", 'b': "begin", 'd': "dependency", 'H': "hold", 'M': "clusters",
		'Q': "quiet", 's': "oversubscribe", 'W': "wait",
	}
	open := false // the last word was a letter that takes a value
	for _, word := range words {
		switch name, _, _ := strings.Cut(word, "="); {
		case open || len(word) < 2 || word[0] != '-':
			if open = false; len(all) == 0 {
				all = append(all, option{})
			}
			all[len(all)-1].words = append(all[len(all)-1].words, word)
		case word[1] == '-':
			all = append(all, option{name[2:], []string{word}})
		default:
			for len(word) > 2 && strings.Contains(bareShort, word[1:2]) {
				all, word = append(all, option{long[word[1]], []string{word[:2]}}), "-"+word[2:]
			}
			all, open = append(all, option{long[word[1]], []string{word}}), len(word) == 2 && !strings.Contains(bareShort+"k", word[1:])
		}
	}
	return all
}

// has reports whether words give one of some options.
func has(words []string, names ...string) bool {
	return slices.ContainsFunc(split(words), func(o option) bool { return o.is(names) })
}

// without returns words without some options.
func without(words []string, names ...string) (rest []string) {
	for _, o := range split(words) {
		if !o.is(names) {
			rest = append(rest, o.words...)
		}
	}
	return rest
}

// directiveWord matches a word of an #SBATCH line with its quotes, or the comment after the last one.
var directiveWord = regexp.MustCompile(`(?:"[^"]*"|'[^']*'|\\.|[^\s#])+|#.*`)

// withoutDirectives returns a script without some options in its #SBATCH lines.
func withoutDirectives(text string, names ...string) string {
	var head strings.Builder
	for line := range strings.Lines(text) {
		if !isComment(line) {
			break
		}
		text = text[len(line):]
		if rest, ok := strings.CutPrefix(line, "#SBATCH"); ok {
			if words := directiveWord.FindAllString(rest, -1); has(words, names...) {
				line = "#SBATCH " + strings.Join(without(words, names...), " ") + "\n"
			}
		}
		head.WriteString(line)
	}
	return head.String() + text
}
