package main

import (
	"regexp"
	"slices"
	"strings"
)

// page is the help text of a command, with those of its subcommands.
type page struct {
	name, summary string
	synopsis      []string
	blocks        []block
	subs          []page
}

// block is what stands between empty lines of a help text. A first line that ends in a colon is
// its heading. The rest is prose if it is not indented, a list if it has two columns, else code.
type block struct {
	heading string
	text    string
	items   []item
	code    []string
}

type item struct{ term, text string }

var (
	headingLine = regexp.MustCompile(`^([A-Z][^.\n]*):\n`)
	// An item's text continues on lines that are indented further than any flag.
	continuation = regexp.MustCompile(`\n( {7,}| *\t)`)
)

func parseHelp(name, help string) page {
	p := page{name: name}
	help = strings.NewReplacer("Usage: ", "Usage:\n  ", "Usage of "+name+":", "Flags:").Replace(help)
	for text := range strings.SplitSeq(strings.TrimSpace(help), "\n\n") {
		switch b := parseBlock(text); {
		case b.heading == "Usage":
			p.synopsis = b.code
		case b.heading == "Global Flags", strings.HasPrefix(b.text, `Use "`+name): // the page of lam has them
		case b.text != "" || len(b.items)+len(b.code) > 0:
			p.blocks = append(p.blocks, b)
		}
	}
	p.summary, _, _ = strings.Cut(strings.TrimPrefix(p.blocks[0].text, name+" "), ".")
	return p
}

func parseBlock(text string) (b block) {
	if m := headingLine.FindStringSubmatch(text); m != nil {
		b.heading, text = m[1], text[len(m[0]):]
	}
	if !strings.HasPrefix(text, " ") {
		b.text = oneLine(text)
		return b
	}
	gap := "  "
	if b.listsCommands() { // cobra leaves one space after the longest name
		gap = " "
	}
	for line := range strings.Lines(continuation.ReplaceAllString(text, "  ")) {
		term, meaning, ok := strings.Cut(strings.TrimSpace(line), gap)
		if !ok {
			return block{heading: b.heading, code: strings.Split(strings.TrimPrefix(text, "  "), "\n  ")}
		}
		if !slices.Contains([]string{"help", "-h, --help", "-h, -help"}, term) {
			b.items = append(b.items, item{term, oneLine(meaning)})
		}
	}
	return b
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func (b block) listsCommands() bool { return strings.Contains(b.heading, "Commands") }

func (p page) commands() (all []item) {
	for _, b := range p.blocks {
		if b.listsCommands() {
			all = append(all, b.items...)
		}
	}
	return all
}

func (p page) file() string { return strings.ReplaceAll(p.name, " ", "-") }
