package cli

import (
	"bytes"
	"os"
	"testing"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/paths"
)

// lam runs a command line in this process, with a cluster's directories at runtime.
func lam(t *testing.T, runtime string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, err bytes.Buffer
	env := map[string]string{"LAM_RUNTIME_DIR": runtime, "LAM_STATE_DIR": runtime}
	a := &App{cmdline.Invocation{
		Output:   cmdline.Output{Stdout: &out, Stderr: &err, Format: cmdline.FormatTable},
		Settings: cmdline.Settings{Env: paths.Env{Get: func(k string) string { return env[k] }, UID: os.Getuid(), Temp: os.TempDir()}},
	}}
	code = a.Run(t.Context(), args)
	return code, out.String(), err.String()
}
