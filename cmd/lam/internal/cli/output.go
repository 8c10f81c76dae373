package cli

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/lampause/lampause/cmd/lam/internal/cli/proctool"
	"github.com/lampause/lampause/internal/usertext"
)

// emit prints a listing: v as JSON, or the rows under the header.
func (a *App) emit(v any, header []string, rows [][]string) error {
	if a.Format == formatJSON {
		return a.emitJSON(v)
	}
	return a.emitTable(header, rows)
}

// emitJSON prints v as one indented JSON document.
func (a *App) emitJSON(v any) error { return proctool.PrintJSON(a.Stdout, v) }

// emitTable prints rows in columns. An empty cell becomes "-", so that every
// column can be cut out by number.
func (a *App) emitTable(header []string, rows [][]string) error {
	w := tabwriter.NewWriter(a.Stdout, 0, 8, 2, ' ', 0)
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

// note prints a line for people, on stderr, where it disturbs no listing.
func (a *App) note(format string, args ...any) {
	a.line.Aside(func() { fmt.Fprintf(a.Stderr, "lam: "+format+"\n", args...) })
}
