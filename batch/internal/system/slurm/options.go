package slurm

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

// Options of sbatch that never take the next word. Source: sbatch(1) of Slurm 22.05 to 25.05.
const (
	bareShort = "hHIOQsvVW"
	bareLong  = "consolidate-segments contiguous exclusive get-user-env help hold ignore-pbs immediate nice no-kill no-requeue " +
		"oom-kill-step overcommit oversubscribe parsable propagate quiet reboot requeue resv-ports spread-job spread-segments " +
		"stepmgr test-only usage use-min-nodes verbose version wait x11"
)

var errHeterogeneous = errors.New("heterogeneous jobs are not supported: submit this one with sbatch")

// isBare reports whether name is one of bareLong, or an abbreviation.
func isBare(name string) bool {
	return slices.ContainsFunc(strings.Fields(bareLong), func(full string) bool { return strings.HasPrefix(full, name) })
}

// Directives returns the words of the #SBATCH lines before a script's first command.
func Directives(text string) (words []string) {
	for line := range strings.Lines(text) {
		if !system.IsComment(line) {
			break
		}
		if rest, ok := strings.CutPrefix(line, "#SBATCH"); ok {
			rest, _, _ = strings.Cut(rest, "#")
			words = append(words, strings.Fields(rest)...)
		}
	}
	return words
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

// split groups the words of a command line or of #SBATCH lines.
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
		if !system.IsComment(line) {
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

// requestedMemory returns the bytes that options of sbatch ask for on all nodes, at least; 0 if they do not say.
func requestedMemory(words []string) float64 {
	count := func(long, short string) float64 {
		least, _, _ := strings.Cut(LastValue(words, long, short), "-")
		n, _ := strconv.ParseUint(least, 10, 20) // sbatch judges it
		return float64(max(1, n))
	}
	size := func(long string) float64 {
		value := LastValue(words, long, "")
		if strings.Trim(value, "0123456789") == "" {
			value += "M"
		}
		n, _ := job.ParseSize(strings.TrimSuffix(strings.ToUpper(value), "B"))
		return float64(n)
	}
	nodes := count("--nodes", "-N")
	tasks := max(count("--ntasks", "-n"), nodes*count("--ntasks-per-node", ""))
	return min(1<<62, cmp.Or(nodes*size("--mem"), tasks*count("--cpus-per-task", "-c")*size("--mem-per-cpu")))
}

// LastValue returns the value that words give to an option in the end; "" for none. short may be empty.
func LastValue(words []string, long, short string) (value string) {
	for i, word := range words {
		switch {
		case (word == long || word == short) && i+1 < len(words):
			value = words[i+1]
		case strings.HasPrefix(word, long+"="):
			value = cmp.Or(word[len(long)+1:], value)
		case short != "" && strings.HasPrefix(word, short):
			value = word[len(short):]
		}
	}
	return strings.Trim(value, `"'`)
}

var tasksOption = regexp.MustCompile(`^(--ntasks(=|$)|-[` + bareShort + `]*n)`)

// CountedVariable is 1 for lam in a job that is known to have the option --ntasks.
const CountedVariable = "LAM_COUNTED_TASKS"

// CountsTasks reports whether options of sbatch have --ntasks.
func CountsTasks(words []string) bool { return slices.ContainsFunc(words, tasksOption.MatchString) }
