// Package report turns an evaluation into pages for people: one HTML file that needs no
// other, and the same in Markdown with its figures beside it as SVG. It has the figures
// of the job-pause paper (IPDPS'07), and one of a recovery by phase.
package report

import (
	"bytes"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/bench/eval"
)

// The files of a report, besides its figures.
const (
	HTML     = "report.html"
	Markdown = "report.md"
)

// section is a part of both pages. All of it but the title may be missing.
type section struct {
	Title  string
	Text   []string // paragraphs
	Figure *figure
	Table  Table
	List   []string
}

// Table is text in columns; its first row is the head.
type Table [][]string

//go:embed page.html
var page string

// Write writes the report of r to dir, which exists, in place of an earlier one.
//
// Expected errors: those of the files.
func Write(dir string, r eval.Result) error {
	parts := sections(r)
	files := map[string][]byte{}
	for i, s := range parts {
		if s.Figure == nil {
			continue
		}
		if s.Figure.plot == nil { // nothing of it was measured
			if err := os.Remove(filepath.Join(dir, s.Figure.File)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("report: %w", err)
			}
			parts[i] = section{Title: s.Title, Text: []string{"Not measured; the end of this page says why."}}
			continue
		}
		if err := s.Figure.draw(); err != nil {
			return fmt.Errorf("report: %s: %w", s.Figure.File, err)
		}
		files[s.Figure.File] = s.Figure.svg
	}
	var html bytes.Buffer
	if err := template.Must(template.New("").Parse(page)).Execute(&html, parts); err != nil {
		return fmt.Errorf("report: %w", err)
	}
	files[HTML], files[Markdown] = html.Bytes(), markdown(parts)
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return fmt.Errorf("report: %w", err)
		}
	}
	return nil
}

// URL is the figure itself, for a page that has no files beside it.
func (f *figure) URL() template.URL {
	return template.URL("data:image/svg+xml;base64," + base64.StdEncoding.EncodeToString(f.svg)) //nolint:gosec // of digits and letters
}

func markdown(parts []section) []byte {
	var b bytes.Buffer
	plain := strings.NewReplacer("|", `\|`, "<", "&lt;", "*", `\*`, "\n", " ").Replace
	for i, s := range parts {
		fmt.Fprintf(&b, "%s %s\n\n", "##"[:min(i+1, 2)], s.Title)
		for _, p := range s.Text {
			fmt.Fprintf(&b, "%s\n\n", plain(p))
		}
		if s.Figure != nil {
			fmt.Fprintf(&b, "![%s](%s)\n\n", s.Title, s.Figure.File)
		}
		for n, row := range s.Table {
			for _, cell := range row {
				fmt.Fprintf(&b, "| %s ", plain(cell))
			}
			b.WriteString("|\n")
			if n == 0 {
				fmt.Fprintf(&b, "|---|%s\n", strings.Repeat("--:|", len(row)-1))
			}
		}
		for _, item := range s.List {
			fmt.Fprintf(&b, "- %s\n", plain(item))
		}
		if len(s.Table)+len(s.List) > 0 {
			b.WriteString("\n")
		}
	}
	return append(bytes.TrimRight(b.Bytes(), "\n"), '\n')
}
