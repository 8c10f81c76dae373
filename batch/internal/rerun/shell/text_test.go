package shell

import (
	"strings"
	"testing"
)

func TestGuards(t *testing.T) {
	for source, want := range map[Source]string{
		`[ -e OUT ] || ./solve`:                                               "OUT",
		"[ -e OUT ] ||\n\tlam srun $PROGRAM":                                  "OUT",
		"[ -e done.$i ] || {\n\tcp done.0 in; lam srun x\n}":                  "done.*",
		"if [[ ! -s \"$dir/run $i.log\" ]]\nthen\n\tsolve; fi":                "run *.log",
		"if [ -e a ]; then if true; then :; fi; elif [ -e b ]; then exit; fi": "a b",
		`out=res.${i}.dat; test -f "$out" && continue`:                        "res.*.dat",
		`f=a; f=b; [ -r $f -a -e 'c d' ] && exit`:                             "* c d",
		`step() { lam srun x; }; [ OUT -nt in/INPUT ] || step`:                "OUT INPUT",
		`while ! ls -t dump.[0-9]*; do solve; done`:                           "dump.[0-9]*",
		"if (! -e state.cpt) then\n\tsolve\nendif":                            "state.cpt",
		"if not os.path.exists(f\"out/{n}.h5\"):\n\trun(['lam', 'srun'])":     "*.h5",
		"if Path('OUT').is_file():\n\tsys.exit()":                             "OUT",
		`if [ -e begun ]; then touch again; else echo first; fi; solve`:       "",
		"[ -e state ] || cp start state\nlam srun solve; ls -l OUT":           "",
		`set -e; rm -f OUT || exit; sort -r x && solve; [ -d run ] || exit`:   "",
	} {
		if got := strings.Join(source.Guards("bin/solve"), " "); got != want {
			t.Errorf("%s: %q, want %q", source, got, want)
		}
	}
}

func TestAppended(t *testing.T) {
	got := Source(`echo $i >>"$top/table"; a >b; run | tee -a log 2>>err`).Appended()
	if strings.Join(got, " ") != "table log err" || !got.Match("/x/log") || got.Match("/log/b") {
		t.Errorf("the script appends to %q", got)
	}
}
