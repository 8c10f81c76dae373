package policy

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// markdownPages returns the Markdown files by their paths in the module, without fenced code.
func markdownPages(t *testing.T) map[string]string {
	t.Helper()
	root, pages := os.DirFS("../.."), map[string]string{}
	fenced := regexp.MustCompile("(?ms)^```.*?^```$")
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && skipDir(name) {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".md" {
			return err
		}
		text, err := fs.ReadFile(root, name)
		pages[name] = fenced.ReplaceAllString(string(text), "")
		return err
	})
	if err != nil || pages["docs/README.md"] == "" {
		t.Fatalf("cannot read the manual: %v", err)
	}
	return pages
}

// headingAnchors returns the anchors that GitHub gives the headings of a page.
func headingAnchors(page string) (anchors []string) {
	punctuation, seen := regexp.MustCompile(`[^\pL\pN _-]`), map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(page, -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// shipped reports whether ./run release puts a file among the documents.
func shipped(name string) bool {
	return under(name, "docs") || slices.Contains([]string{"README.md", "CHANGELOG.md", "LICENSE"}, name)
}

// TestLinks: links and their anchors resolve, and those for users do so without the source.
func TestLinks(t *testing.T) {
	forDevelopers := []string{"docs/ARCHITECTURE.md", "docs/testing.md"}
	relativeLink := regexp.MustCompile(`\]\(([^):\s]+)\)`)
	pages := markdownPages(t)
	for name, page := range pages {
		for _, m := range relativeLink.FindAllStringSubmatch(page, -1) {
			target := name
			relative, anchor, _ := strings.Cut(m[1], "#")
			if relative != "" {
				target = path.Join(path.Dir(name), relative)
			}
			switch _, err := os.Stat("../../" + target); {
			case err != nil:
				t.Errorf("%s: %s: no such file", name, m[1])
			case anchor != "" && !slices.Contains(headingAnchors(pages[target]), anchor):
				t.Errorf("%s: %s: no such heading", name, m[1])
			case shipped(name) && !shipped(target) && !slices.Contains(forDevelopers, name):
				t.Errorf("%s: %s: releases do not include that file", name, m[1])
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	pages := markdownPages(t)
	for name := range pages {
		part := path.Dir(name) == "docs" || path.Dir(name) == "docs/guide"
		if part && name != index && !strings.Contains(pages[index], "("+strings.TrimPrefix(name, "docs/")+")") {
			t.Errorf("%s does not list %s", index, name)
		}
	}
}

// TestTroubleshootingQuotesRealMessages: each quotation in a column "message" is part of a
// string in the source, with "..." for a formatting verb.
func TestTroubleshootingQuotesRealMessages(t *testing.T) {
	var literals []string
	for _, f := range source(t) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				if text, err := strconv.Unquote(lit.Value); err == nil {
					literals = append(literals, text)
				}
			}
			return !f.test
		})
	}
	messages := regexp.MustCompile(`%[a-z](:%[a-z])?`).ReplaceAllString(strings.Join(literals, "\n"), "...")
	page := markdownPages(t)["docs/troubleshooting.md"]
	tables := regexp.MustCompile(`\| message \|.*\n.*\n((?:\|.*\n)+)`).FindAllStringSubmatch(page, -1)
	if len(tables) == 0 {
		t.Fatal("docs/troubleshooting.md has no table of messages")
	}
	for _, table := range tables {
		for row := range strings.Lines(table[1]) {
			for quote := range strings.SplitSeq(strings.Trim(strings.Split(row, "|")[1], " `"), "`, `") {
				if !strings.Contains(messages, quote) {
					t.Errorf("docs/troubleshooting.md: no message says %q", quote)
				}
			}
		}
	}
}
