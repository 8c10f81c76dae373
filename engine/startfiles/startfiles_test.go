package startfiles

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

func shell(t *testing.T, dir, script string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// Samples cannot show that a file with another time is the same.
func TestChangedInSurvey(t *testing.T) {
	for change, want := range map[string]string{
		"true":              "",
		"touch -d @1 small": "",
		"touch -d @1 large": "large",
		"echo >>small":      "small",
		"rm small":          "small",
	} {
		dir := resolved(t.TempDir())
		shell(t, dir, "echo old >small; yes | head -c 17M >large")
		d := Survey(t.Context(), job.Program{Dir: dir}, nil)
		shell(t, dir, change)
		if got := strings.Join(Changed(t.Context(), d, []string{dir}, nil), " "); strings.TrimPrefix(got, dir+"/") != want {
			t.Errorf("%s: %q, want %q", change, got, want)
		}
	}
}

func TestCompare(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("no gcc")
	}
	model := t.TempDir()
	shell(t, model, `mkdir work bin; cd work; mkfifo fifo; truncate -s 300M large
		echo 'int f(void){return 0;}' | gcc -shared -fPIC -xc - -o ../bin/libf.so
		echo 'int f(void); int main(void){return f();}' | gcc -xc - -o prog -L../bin -lf
		printf '# was ./unused\n./prog >./log\n' >job.sh; cp prog unused; cp prog ../bin/tool
		echo old | tee in mesh hosts log cache ../outside; ln -s in link`)
	argv := strings.Fields("tool --hostfile hosts sh job.sh in --mesh=mesh link cache ../outside large fifo . /proc/uptime")
	for change, want := range map[string]string{
		"touch prog in; cp mesh x; mv x mesh":     "",
		"echo new | tee hosts log cache unused":   "",
		"echo >>prog":                             "conflict prog",
		"echo >>job.sh":                           "conflict job.sh",
		"echo >../bin/libf.so":                    "conflict libf.so",
		"rm ../bin/tool":                          "conflict tool",
		"echo new >x; touch -r mesh x; mv x mesh": "conflict mesh",
		"ln -sf prog link":                        "conflict link",
		"echo new 1<>large":                       "conflict large",
		"touch -d @1 large":                       "note large",
		"echo more >>mesh":                        "note mesh",
		"echo new >../outside":                    "note outside",
	} {
		top := resolved(t.TempDir())
		work := top + "/work"
		shell(t, top, "cp -a "+model+"/. .")
		files := Identify(t.Context(), job.Program{Argv: argv, Dir: work, Env: []string{"PATH=/bin:" + top + "/bin", "LD_LIBRARY_PATH=../bin"}})
		shell(t, work, change)
		conflicts, notes := Compare(t.Context(), files, []string{work}, []string{work + "/cache"})
		var got []string
		for _, c := range conflicts {
			got = append(got, "conflict", filepath.Base(c.Path))
		}
		for _, n := range job.Findings(job.FilesUndo, notes) {
			got = append(got, "note", filepath.Base(strings.Fields(n.Text)[0]))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", change, got, want)
		}
	}
}
