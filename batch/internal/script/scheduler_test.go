package script

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
)

func TestParseFor(t *testing.T) {
	own := pflag.NewFlagSet("lam", pflag.ContinueOnError)
	own.Int("lam-spares", 0, "")
	own.Bool("lam-quiet", false, "")
	for _, c := range []struct {
		kind       system.Kind
		line, want string
	}{
		{system.KindPBS, "-Vh -lselect=2 --lam-spares 1 -Vq long job.sh", "[-Vh -lselect=2 -Vq long] [--lam-spares=1] {job.sh  [] }"},
		{system.KindPBS, "-N x -- /bin/echo a;b", "[-N x] [] { exec /bin/echo 'a;b' [] STDIN}"},
		{system.KindPBS, "-VI", "an interactive job"},
		{system.KindPBS, "-l", "option -l needs a value"},
		{system.KindGridEngine, "-cwd -pe mpi 4 --lam-quiet -binding pe linear:2 job.sh -x 1", "[-cwd -pe mpi 4 -binding pe linear:2] [--lam-quiet] {job.sh  [-x 1] }"},
		{system.KindGridEngine, "-b y bin/solve $HOME", "[-b y] [] { bin/solve $HOME [] solve}"},
		{system.KindGridEngine, "-pe mpi", "option -pe needs a value"},
		{system.KindLSF, "-n4 -x -oo out --lam-spares=1 ./solve -n 2", "[-n4 -x -oo out] [--lam-spares=1] { ./solve -n 2 [] ./solve -n 2}"},
		{system.KindLSF, "-Is bash", "an interactive job"},
	} {
		scheduler := known.ByKind(c.kind)
		command, err := Parser{Scheduler: scheduler, Own: own}.Parse(t.Context(), strings.Fields(c.line))
		var source system.Source
		if err == nil {
			options, _ := system.SplitOptions(command.Options, scheduler.CountValues)
			source, err = scheduler.FindScript(options, command.Script)
		}
		if got := fmt.Sprint(command.Options, command.Own, source); err == nil && got != c.want || err != nil && !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: %s, %v; want %s", c.line, got, err, c.want)
		}
	}
}

// A sealed script keeps all its directives before the first command, and comes back as it was.
func TestSealForSchedulers(t *testing.T) {
	for _, head := range []string{"#!/lam protect", "#!/lam protect\nexec /lam protect"} {
		for _, text := range []string{"#!/bin/sh\n#PBS -N a\necho\n", "#PBS -N a\necho", ": old\n#PBS -N a\n", "\n#PBS -N a\n"} {
			sealed := seal(text, head, Settings{System: system.KindPBS, Arguments: []string{"a b"}})
			got, settings, ok := unseal(sealed)
			if !ok || got != text || settings.Arguments[0] != "a b" || !strings.Contains(strings.ReplaceAll(sealed, "\n\n", "\n"), head+"\n#PBS -N a\n") {
				t.Errorf("%q is sealed as %q, and comes back as %q", text, sealed, got)
			}
		}
	}
}

func TestRenameJob(t *testing.T) {
	for line, want := range map[string]string{
		"-f 12.srv": "15.srv", "qdel 12": "15.srv", "-N 12": "12", "qdel 112.srv": "112.srv",
		"-W depend=afterok:11:12": "depend=afterok:11:15.srv", "-W depend=afterany:12.srv": "depend=afterany:15.srv", "-l walltime=1:12:00": "walltime=1:12:00",
	} {
		before, word, _ := strings.Cut(line, " ")
		if got := renameJobInWord(word, before, "12.srv", "15.srv"); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
