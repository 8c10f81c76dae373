package main

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var (
	update = flag.Bool("update", false, "rewrite docs/commands")
	manDir = flag.String("man", "", "write the man pages to this directory")
)

const pagesDir = "../../docs/commands"

// TestPages fails if docs/commands differs from the commands' --help. `./run docs` and
// `./run release` use it as the generator.
func TestPages(t *testing.T) {
	pages := readPages(t, build(t))
	for _, p := range pages {
		path, want := filepath.Join(pagesDir, p.file()+".md"), p.markdown()
		if p.name == "lam run" { // only its man page repeats mpirun's, which an MPI's may hide
			want = page{name: p.name, blocks: []block{{text: `The same as "mpirun".`}}}.markdown()
		}
		if *update {
			writePage(t, path, want)
		}
		if *manDir != "" {
			writePage(t, filepath.Join(*manDir, p.file()+".1"), p.man())
		}
		got, err := os.ReadFile(path)
		if err != nil {
			t.Errorf("%v; run ./run docs", err)
		} else if diff := cmp.Diff(string(got), want); diff != "" {
			t.Errorf("%s is stale; run ./run docs (-page +help):\n%s", path, diff)
		}
	}
	files, err := os.ReadDir(pagesDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if !slices.ContainsFunc(pages, func(p page) bool { return p.file()+".md" == f.Name() }) {
			t.Errorf("docs/commands/%s belongs to no command; remove it", f.Name())
		}
	}
}

// readPages returns a page for each program in bin, and for each command of lam.
func readPages(t *testing.T, bin string) []page {
	t.Helper()
	read := func(name string) page {
		words := strings.Fields(name + " --help")
		cmd := exec.CommandContext(t.Context(), filepath.Join(bin, words[0]), words[1:]...)
		cmd.Env = []string{}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, out)
		}
		return parseHelp(name, string(out))
	}
	lam, lamd := read("lam"), read("lamd")
	lamd.subs = []page{read("lamd run")}
	pages := []page{lam, lamd, read("mpirun")}
	for _, c := range lam.commands() {
		p := read("lam " + c.term)
		p.summary = c.text
		for _, sub := range p.commands() {
			p.subs = append(p.subs, read(p.name+" "+sub.term))
		}
		p.blocks = slices.DeleteFunc(p.blocks, block.listsCommands)
		pages = append(pages, p)
	}
	return pages
}

func writePage(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Characters that mean something to Markdown or roff stay text.
func TestPagesEscape(t *testing.T) {
	p := parseHelp("lam x", `.lam holds <all> *. See "lam halt --purge".

Usage:
  lam x 'a\b'

Flags:
  -h, --help     help for x
      --to A|B   one,
                 or two
`)
	for text, wants := range map[string][]string{
		p.markdown(): {`\<all> \*`, "[`lam halt --purge`](lam-halt.md)", `    lam x 'a\b'`, "- `--to A|B`: one, or two"},
		p.man():      {"\n\\&.lam holds", `lam x \(aqa\eb\(aq`, ".TP\n\\fB\\-\\-to A|B\\fR\none, or two\n"},
	} {
		for _, want := range wants {
			if !strings.Contains(text, want) {
				t.Errorf("no %q in:\n%s", want, text)
			}
		}
	}
}
