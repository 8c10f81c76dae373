package cmdline

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/lampause/lampause/cli/cmdline/progress"
	"github.com/lampause/lampause/internal/base/usertext"
)

// Formats of listings.
const (
	FormatTable = "table"
	FormatWide  = "wide"
	FormatJSON  = "json"
)

// Output prints results and messages.
type Output struct {
	Stdout   io.Writer
	Stderr   io.Writer
	Format   string // FormatTable, FormatWide or FormatJSON; the flag -o sets it
	Color    bool   // Stdout is a terminal that wants colours
	Terminal bool   // Stdout is a terminal

	line *progress.Line // of Stderr; nil unless that is a terminal
}

// Emit prints a listing: v as JSON, or the rows under the header.
func (o *Output) Emit(v any, header []string, rows [][]string) error {
	if o.Format == FormatJSON {
		return o.EmitJSON(v)
	}
	return o.EmitTable(header, rows)
}

// EmitJSON prints v as one indented JSON document.
func (o *Output) EmitJSON(v any) error { return PrintJSON(o.Stdout, v) }

// PrintJSON prints v as all commands do for -o json.
func PrintJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

// EmitTable prints rows in columns. An empty cell becomes "-", so that every
// column can be cut out by number.
func (o *Output) EmitTable(header []string, rows [][]string) error {
	w := tabwriter.NewWriter(o.Stdout, 0, 8, 2, ' ', 0)
	line(w, header, header)
	for _, r := range rows {
		line(w, header, r)
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

func line(w io.Writer, header, cells []string) {
	shown := make([]string, len(cells))
	for i, c := range cells {
		if c == "" {
			c = "-"
		}
		if coloured := i < len(header) && strings.HasPrefix(header[i], "\x1b["); !coloured { // such a column has our own words
			c = usertext.Printable(c)
		}
		shown[i] = c
	}
	_, _ = fmt.Fprintln(w, strings.Join(shown, "\t")) // the writer keeps its error for Flush
}

// Widths of table cells with free text, in characters.
const (
	NameWidth = 24
	NoteWidth = 120
)

// Shorten returns text for a table cell of some width, unless the format is FormatWide.
func (o *Output) Shorten(text string, width int) string {
	const more = "..."
	if o.Format == FormatWide || utf8.RuneCountInString(text) <= width {
		return text
	}
	return string([]rune(text)[:width-len(more)]) + more
}

// Note prints a line for people, on stderr, where it disturbs no listing.
func (o *Output) Note(format string, args ...any) {
	o.line.Aside(func() { fmt.Fprintf(o.Stderr, "lam: "+format+"\n", args...) })
}

// Say prints one line on stdout.
func (o *Output) Say(format string, args ...any) error {
	if _, err := fmt.Fprintf(o.Stdout, format+"\n", args...); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

// ProgressLine returns the line for progress, nil if none is wanted.
func (o *Output) ProgressLine() *progress.Line {
	if o.Format == FormatJSON {
		return nil
	}
	return o.line
}
