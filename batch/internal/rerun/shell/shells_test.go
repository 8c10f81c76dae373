package shell

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

func TestShells(t *testing.T) {
	for _, c := range []struct{ name, script, want string }{
		{"subshell", `(bash -c "$CALL"; :); :`, "bash bash"},
		{"wrapper", `timeout 1h bash -c "$CALL"; :`, "bash timeout"},
		{"tool", `perl -e 'system "bash", "-c", $ENV{CALL}'; :`, ""},
		{"script of a tool", `perl -e 'system @ARGV' bash -c 'bash -c "$CALL"; :'; :`, "bash"},
		{"batch script in Perl", `echo 'system @ARGV' >slurm_script; exec perl -w ./slurm_script bash -c "$CALL"`, "perl"},
		{"interactive", `echo 'bash -c "$CALL"' | bash --norc -i; :`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			gate, open, err := os.Pipe()
			formattest.Must(t, err)
			defer gate.Close()
			defer open.Close()
			cmd := exec.CommandContext(t.Context(), "bash", "-c", c.script)
			cmd.Dir, cmd.ExtraFiles, cmd.SysProcAttr = t.TempDir(), []*os.File{gate}, &syscall.SysProcAttr{Setsid: true}
			cmd.Env = []string{"PATH=/usr/bin:/bin", "HOME=" + cmd.Dir, "JOB=1", "CALL=echo $$; read <&3; :"}
			out, err := cmd.StdoutPipe()
			formattest.Must(t, err, cmd.Start())
			var command int
			_, err = fmt.Fscan(out, &command)
			var got []string
			for _, pid := range Find(command, []string{"JOB"}).Shells() {
				got = append(got, program(pid))
			}
			formattest.Must(t, err, open.Close(), cmd.Wait())
			if strings.Join(got, " ") != c.want {
				t.Errorf("would end %q, want %q", got, c.want)
			}
		})
	}
}
