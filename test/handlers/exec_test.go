package handlers

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

// TestOverrulingIgnoresTheParent: a launcher gets the same variables and options whichever program starts it.
func TestOverrulingIgnoresTheParent(t *testing.T) {
	home := t.TempDir()
	formattest.Must(t, progtest.Programs(t.Context(), "../..", home), os.Mkdir(home+"/job", 0o700))
	run := func(t *testing.T, argv ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Dir, cmd.Stderr = home+"/job", t.Output()
		cmd.Env = append(cmd.Environ(), "HOME="+home, "LAM_RUNTIME_DIR="+home+"/r", "LAM_STATE_DIR="+home+"/s")
		out, err := cmd.Output()
		formattest.Must(t, err)
		return string(out)
	}
	// The launcher prints its arguments, and is known only by the target of a link.
	run(t, "sh", "-ec", "cp /bin/bash bash-5.2; cp /bin/echo mpiexec; ln -s mpiexec start")
	const start, overruled = "./start -x FI_PROVIDER=verbs", "-x FI_PROVIDER=tcp\n"
	script := [][2]string{
		{"./bash-5.2 -c 'export FI_PROVIDER=verbs; exec printenv FI_PROVIDER'", "tcp\n"},
		{"env FI_PROVIDER=verbs printenv FI_PROVIDER", "tcp\n"},
		{"env $(seq -f V%g=x 3000) LONG=$(seq -s, 9000) FI_PROVIDER=verbs printenv FI_PROVIDER", "tcp\n"},
		{"nice " + start, overruled},
		{"xargs " + start, overruled},
		{"env echo " + start, start + "\n"},
		{progtest.Build(t, "testdata/storm.c", "-static") + " exec restart verbs | grep ^child | uniq", "child has tcp, blocked: 0\n"},
	}
	for parent, args := range map[string]string{ // where they are installed
		"time":    "-o /dev/null " + start,
		"make":    "-s --eval 'all:; " + start + "'",
		"perl":    "-e 'system @ARGV' " + start,
		"python3": "-Sc 'import subprocess, sys; subprocess.run(sys.argv[1:])' " + start,
	} {
		if path, err := exec.LookPath(parent); err == nil {
			script = append(script, [2]string{path + " " + args, overruled})
		}
	}
	var lines, want string
	for _, line := range script {
		lines, want = lines+line[0]+"\n", want+line[1]
	}
	onBackends(t, func(t *testing.T) {
		for want, argv := range map[string][]string{
			want:      {"sh", "-c", lines},
			overruled: strings.Fields(start),
			"tcp\n":   {"env", "FI_PROVIDER=verbs", "printenv", "FI_PROVIDER"},
		} {
			if got := run(t, append([]string{home + "/lam", "batch", "--lam-quiet"}, argv...)...); got != want {
				t.Errorf("%s prints\n%swant\n%s", argv, got, want)
			}
		}
	})
}
