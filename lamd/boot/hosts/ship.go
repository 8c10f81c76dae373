package hosts

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
)

// unpack puts the program that comes on the standard input, as many bytes as the format
// says, into a new directory where programs may run, and prints its path after a marker
// that shell startup files do not print. Under root's daemons it runs as any user.
const unpack = `umask 077; for d in /var/tmp /tmp /dev/shm "$HOME"; do ` +
	`f=$(mktemp -d "$d/lamd.XXXXXX" 2>/dev/null) || continue; ` +
	`if cp /bin/true "$f/lamd" && "$f/lamd" 2>/dev/null && cat >"$f/lamd" && [ "$(wc -c <"$f/lamd")" = %d ]; then ` +
	`[ "$(id -u)" != 0 ] || chmod 755 "$f" "$f/lamd"; echo "` + unpacked + `$f/lamd"; exit; fi; ` +
	`rm -rf "$f"; done; echo "no directory with room where programs may run" >&2; exit 1`

const unpacked = "lampause is at "

// ship copies the program to a host and returns where it is. The node removes it when it
// ends, or the agent does if there is no node.
func (b *boot) ship(ctx context.Context, h *host) (string, error) {
	exe, err := os.Open(b.o.Lamd)
	if err != nil {
		return "", err
	}
	defer func() { _ = exe.Close() }()
	fi, err := exe.Stat()
	if err != nil {
		return "", err
	}
	args := append(b.launcherTo(h)[1:], fmt.Sprintf(unpack, fi.Size()))
	cmd := exec.CommandContext(ctx, b.o.Launcher[0], args...)
	said := &lastWords{}
	cmd.Stdin, cmd.Stderr = exe, said
	out, err := cmd.Output()
	for line := range strings.Lines(string(out)) {
		if path, ok := strings.CutPrefix(strings.TrimSpace(line), unpacked); ok && err == nil {
			return path, b.shipCompanions(ctx, h, filepath.Dir(path))
		}
	}
	return "", apierror.New(apierror.Unavailable, "the program could not be copied there (%v): %s", err, said.line()).WithExit(job.ExitNoNodes)
}

// unpackBeside puts the standard input into the directory of the program. The format takes that directory, a name
// and the number of bytes. After a failure the directory is gone, as no agent is there yet to remove it.
const unpackBeside = `d=%s; f="$d/%s"; cat >"$f" && [ "$(wc -c <"$f")" = %d ] && chmod 755 "$f" || ` +
	`{ rm -f "$f" "$d/lamd" "$d/` + companion.FabricLibrary + `" "$d/` + companion.FabricCheck + `"; rmdir "$d"; exit 1; }`

// shipCompanions copies the files of package companion to dir on a host, if this installation has them.
func (b *boot) shipCompanions(ctx context.Context, h *host, dir string) error {
	for _, name := range companion.All() {
		path, _ := companion.Of(b.o.Lamd, name)
		code, err := os.ReadFile(path)
		if err != nil {
			continue // a job that needs it says so
		}
		args := append(b.launcherTo(h)[1:], fmt.Sprintf(unpackBeside, usertext.ShellWord(dir), name, len(code)))
		cmd := exec.CommandContext(ctx, b.o.Launcher[0], args...)
		said := &lastWords{}
		cmd.Stdin, cmd.Stderr = bytes.NewReader(code), said
		if err := cmd.Run(); err != nil {
			return apierror.New(apierror.Unavailable, "%s could not be copied there (%v): %s", name, err, said.line()).WithExit(job.ExitNoNodes)
		}
	}
	return nil
}
