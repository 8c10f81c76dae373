package script

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// table is an output format of squeue. As squeue would cut and pad the cells that have to be replaced, it is
// asked for bare ones, and the table lays them out.
type table struct {
	long    bool // of --Format
	prefix  string
	columns []column
}

type column struct {
	name   string // a letter, or a long name in lower case
	right  bool
	width  int // 0: as needed
	suffix string
}

var (
	shortColumn = regexp.MustCompile(`%(\.?)(\d*)([^%])([^%]*)`)
	longColumn  = regexp.MustCompile(`([^:,]+)(:(\.?)(\d*)([^,]*))?`)
)

// parseTable reads the value of --format, or else that of --Format.
func parseTable(short, long string) table {
	t := table{long: short == ""}
	add := func(name, dot, digits, suffix string) {
		width, _ := strconv.Atoi(digits) // 0 for none
		t.columns = append(t.columns, column{name, dot != "", width, suffix})
	}
	if !t.long {
		t.prefix, _, _ = strings.Cut(short, "%")
		for _, m := range shortColumn.FindAllStringSubmatch(short, -1) {
			add(m[3], m[1], m[2], m[4])
		}
		return t
	}
	for _, m := range longColumn.FindAllStringSubmatch(long, -1) {
		if m[2] == "" {
			m[4] = "20"
		}
		add(strings.ToLower(m[1]), m[3], m[4], m[5])
	}
	return t
}

// cellEnd follows each cell in the output of option.
const cellEnd = "\x1f"

// option asks squeue for the id of each job or step, and its bare cells.
func (t table) option(steps bool) string {
	text, each := "--format=%i", "%%%s"
	if t.long {
		if text, each = "--Format=jobid:0", ",%s:0"; steps {
			text = "--Format=stepid:0"
		}
	}
	for _, c := range t.columns {
		text += cellEnd + fmt.Sprintf(each, c.name)
	}
	return text + cellEnd
}

// print lays out what squeue has printed for option, with the rows that replace returns for each of its own.
func (t table) print(text string, replace func(id string, cells []string) [][]string) string {
	var out strings.Builder
	for row := range strings.SplitSeq(text, cellEnd+"\n") {
		cells := strings.Split(row, cellEnd)
		if row == "" || len(cells) != 1+len(t.columns) {
			out.WriteString(row)
			continue
		}
		start := strings.LastIndexByte(cells[0], '\n') + 1 // a line with the cluster's name may come first
		out.WriteString(row[:start])
		for _, cells := range replace(cells[0][start:], cells[1:]) {
			out.WriteString(t.prefix)
			for i, c := range t.columns {
				out.WriteString(c.fit(cells[i]) + c.suffix)
			}
			out.WriteByte('\n')
		}
	}
	return out.String()
}

func (c column) fit(cell string) string {
	switch {
	case c.width == 0:
		return cell
	case c.right:
		return fmt.Sprintf("%*.*s", c.width, c.width, cell)
	}
	return fmt.Sprintf("%-*.*s", c.width, c.width, cell)
}
