package carry_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// A process stays dumpable, before and after a restart, only if its user has asked for that.
func TestStoreUndumpable(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	const program = `#!/usr/bin/perl
sub hide { syscall(157, 4, 0) && die "$!"; print syscall(157, 3), "\n" } # PR_SET_DUMPABLE, PR_GET_DUMPABLE
$| = 1;
open(F, ">", "$ARGV[0]/reached"); hide; print F "hidden"; close F;
select(undef, undef, undef, 0.02) until -e "$ARGV[0]/open.1";
hide;
`
	formattest.Must(t, os.WriteFile(bin+"/prog", []byte(program), 0o755))
	var user *syscall.Credential
	if os.Geteuid() == 0 {
		user = &syscall.Credential{Uid: 4367, Gid: 4367}
	}
	for name, setting := range map[string]string{
		"by default": "A=b", "without a journal": "LAM_BATCH_FILES=truncate", "under ptrace": "LAM_KERNEL_WITHOUT=rhel8",
	} {
		t.Run(name, func(t *testing.T) {
			j := newGatedJob(t, bin+"/prog", user, os.O_APPEND)
			launcher := []string{"env", "LAM_STORE_UNDUMPABLE=1", setting, bin + "/lam", "batch"}
			first := j.start(launcher...)
			j.awaitText(first, "reached", "hidden")
			formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGTERM))
			<-first //nolint:errcheck // a signal has ended it
			j.open("1")
			formattest.Must(t, <-j.start(launcher...))
			if said := j.stderr.String(); !strings.Contains(said, "goes on from checkpoint") {
				t.Errorf("not resumed:\n%s", said)
			}
			wantOutput(t, j.top+"/out", "1\n1\n")
		})
	}
	t.Run("not asked for", func(t *testing.T) {
		j := newGatedJob(t, bin+"/prog", user, os.O_APPEND)
		j.open("1")
		formattest.Must(t, <-j.start(bin+"/lam", "batch", "--lam-interval=1h"))
		wantOutput(t, j.top+"/out", "0\n0\n")
	})
}
