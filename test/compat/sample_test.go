package compat

import (
	"os"
	"regexp"
	"testing"

	"golang.org/x/tools/txtar"
)

// TestChecksCatchBreaks compares two versions of a small module, which differ in both harmless
// and incompatible ways.
func TestChecksCatchBreaks(t *testing.T) {
	source := read(t, "testdata/sample.txtar") + "-- go.mod --\n" + read(t, root+"/go.mod") + "-- go.sum --\n" + read(t, root+"/go.sum")
	version := func(side string) *surface {
		text := regexp.MustCompile(`<<(.*?)\|(.*?)>>`).ReplaceAllString(source, side)
		files, err := txtar.FS(txtar.Parse([]byte(text)))
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		if err := os.CopyFS(dir, files); err != nil {
			t.Fatal(err)
		}
		return load(t, dir)
	}
	for _, problem := range unexplained(incompatible(version("$1"), version("$2")), readList(t, "testdata/sample-incompatible.txt")) {
		t.Error(problem)
	}
}
