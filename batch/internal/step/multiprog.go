package step

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
)

// commands returns the command line of each task.
func (p *Plan) commands() ([][]string, error) {
	program, size := p.Options.Program, p.Layout.Tasks()
	if !p.Options.MultiProg {
		return slices.Repeat([][]string{program}, size), nil
	}
	config, err := readMultiProg(program[0])
	if err != nil {
		return nil, err
	}
	return config.commands(size, program[1:])
}

// multiProg is the file of --multi-prog. Source: "MULTIPLE PROGRAM CONFIGURATION" in srun(1).
type multiProg []programLine

type programLine struct {
	ranges [][2]int // first and last rank; nil for all remaining ones
	words  []string // with their quotes
}

var (
	configWord  = regexp.MustCompile(`(?:'[^']*'?|\\.|\S)+`)
	configField = regexp.MustCompile(`'[^']*'?|\\.|%.`)
	rankRange   = regexp.MustCompile(`^(\d{1,6})(?:-(\d{1,6}))?$`)
)

func readMultiProg(path string) (config multiProg, err error) {
	text, err := usertext.ReadFile(path, 16<<20)
	if err != nil {
		return nil, fmt.Errorf("--multi-prog: %w", err)
	}
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		words := configWord.FindAllString(line, -1)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		ranges, err := parseRanks(words[0])
		if err == nil && len(words) == 1 {
			err = errors.New("the program is missing")
		}
		if err != nil {
			return nil, fmt.Errorf("--multi-prog: %s: line %q: %w", path, strings.TrimSpace(line), err)
		}
		config = append(config, programLine{ranges, words[1:]})
	}
	return config, nil
}

func parseRanks(list string) (ranges [][2]int, err error) {
	if list == "*" {
		return nil, nil
	}
	for part := range strings.SplitSeq(list, ",") {
		first, last := 0, -1
		if m := rankRange.FindStringSubmatch(part); m != nil {
			first, _ = strconv.Atoi(m[1]) // a few digits
			last, _ = strconv.Atoi(cmp.Or(m[2], m[1]))
		}
		if first > last {
			return nil, fmt.Errorf("%q is not a task or a range of tasks", part)
		}
		ranges = append(ranges, [2]int{first, last})
	}
	return ranges, nil
}

// size returns the least number of tasks that the file needs.
func (m multiProg) size() (n int) {
	for _, line := range m {
		for _, r := range line.ranges {
			n = max(n, r[1]+1)
		}
	}
	return n
}

func (m multiProg) commands(size int, extra []string) ([][]string, error) {
	if m.size() > size {
		return nil, fmt.Errorf("--multi-prog: the file names task %d, but the step has %d tasks", m.size()-1, size)
	}
	commands := make([][]string, size)
	for _, line := range m {
		ranges, offset := line.ranges, 0
		if ranges == nil {
			ranges = [][2]int{{0, size - 1}}
		}
		for _, r := range ranges {
			for rank := r[0]; rank <= r[1]; rank, offset = rank+1, offset+1 {
				if commands[rank] == nil {
					commands[rank] = append(line.expand(rank, offset), extra...)
				} else if line.ranges != nil {
					return nil, fmt.Errorf("--multi-prog: task %d has two programs", rank)
				}
			}
		}
	}
	if rank := slices.IndexFunc(commands, func(c []string) bool { return c == nil }); rank >= 0 {
		return nil, fmt.Errorf("--multi-prog: task %d has no program", rank)
	}
	return commands, nil
}

func (l programLine) expand(rank, offset int) (argv []string) {
	for _, word := range l.words {
		argv = append(argv, configField.ReplaceAllStringFunc(word, func(field string) string {
			switch {
			case field == "%t":
				return strconv.Itoa(rank)
			case field == "%o":
				return strconv.Itoa(offset)
			case field[0] == '%':
				return ""
			case field[0] == '\\':
				return field[1:]
			}
			return strings.Trim(field, "'")
		}))
	}
	return argv
}
