package shell

import (
	"strings"
	"testing"
)

func TestNamesInSource(t *testing.T) {
	for source, want := range map[Source][2]string{
		`[ -e OUT ] || run`:                                 {"OUT", ""},
		`if [[ ! -s "$dir/run $i.log" ]]; then run; fi`:     {"run *.log", ""},
		`out=res.${i}.dat; test -f "$out" && continue`:      {"res.*.dat", ""},
		`f=a; f=b; [ -r $f -a -e 'c d' ]`:                   {"* c d", ""},
		`[ OUT -nt in/INPUT ]`:                              {"OUT INPUT", ""},
		`last=$(ls -t dump.[0-9]* | head -1)`:               {"dump.[0-9]*", ""},
		`if (! -e state.cpt) then`:                          {"state.cpt", ""},
		`if os.path.exists(f"out/{n}.h5"): glob("*.chk")`:   {"*.h5 *.chk", ""},
		`if Path('OUT').is_file():`:                         {"OUT", ""},
		`set -e; rm -f OUT; sort -r x; [ -d run ]; ls; a>b`: {"", ""},
		`echo $i >>"$top/table"; run | tee -a log 2>>err`:   {"", "table log err"},
	} {
		if got := [2]string{strings.Join(source.Tested(), " "), strings.Join(source.Appended(), " ")}; got != want {
			t.Errorf("%s: tested and appended are %q, want %q", source, got, want)
		}
	}
}
