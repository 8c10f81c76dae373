package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
)

// launcherTo returns the words that run a command on h.
func (b *boot) launcherTo(h *host) []string {
	return append(slices.Clone(b.o.Launcher), h.entry.Login())
}

// startAgent opens the session with the agent of h, which is the program exe behind launcher.
//
// ssh hands its command to a shell and srun does not, so no quoting suits both. A path
// that needs quotes goes to a shell's standard input instead.
func (h *host) startAgent(ctx context.Context, launcher []string, exe string, args ...string) (err error) {
	quoted := usertext.ShellWord(exe)
	if quoted == exe {
		h.s, err = call(ctx, h.entry.Login(), slices.Concat(launcher, []string{exe, "agent"}, args))
		return err
	}
	ready, err := json.Marshal(answer{Lam: Protocol}) // until it comes, the shell would swallow requests
	if err != nil {
		return fmt.Errorf("encode answer: %w", err)
	}
	if h.s, err = call(ctx, h.entry.Login(), append(launcher, "/bin/sh")); err != nil {
		return err
	}
	script := fmt.Appendf(nil, "echo '%s'; exec %s agent %s", ready, quoted, strings.Join(args, " "))
	return h.s.exchange(ctx, "start", script, nil)
}
