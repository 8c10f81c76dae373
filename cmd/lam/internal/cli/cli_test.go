package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
)

// testApp returns an App that writes to the two buffers.
func testApp(env map[string]string) (a *App, stdout, stderr *bytes.Buffer) {
	stdout, stderr = new(bytes.Buffer), new(bytes.Buffer)
	return &App{cmdline.Invocation{
		Stdin:    strings.NewReader(""),
		Output:   cmdline.Output{Stdout: stdout, Stderr: stderr, Format: cmdline.FormatTable},
		Settings: cmdline.Settings{Env: paths.Env{Get: func(k string) string { return env[k] }, UID: 1500, Temp: "/nonexistent"}},
	}}, stdout, stderr
}

func TestErrorsAreOneLine(t *testing.T) {
	for _, tc := range []struct {
		args string
		exit int
		want string
	}{
		{"nods", job.ExitUsage, `did you mean "nodes"?`},
		{"s", job.ExitUsage, `did you mean "sbatch"?`},
		{"zzzzzzzz", job.ExitUsage, `lam --help lists all`},
		{"boot --loacl 3", job.ExitUsage, "did you mean --local?"},
		{"boot --xyzzy", job.ExitUsage, "unknown flag: --xyzzy"},
		{"boot --local 99999999999999999999", job.ExitUsage, "not a whole number of this size"},
		{"boot --local 2 --metrics 7945", job.ExitUsage, "--metrics are for hosts"},
		{"boot -z", job.ExitUsage, "unknown shorthand flag"},
		{"nodes", job.ExitNoNodes, "/nonexistent/lam-1500"},
		{"halt", job.ExitNoNodes, "no local cluster"},
		{"nodes extra", job.ExitUsage, "unexpected argument"},
		{"doctor --stage nowhere", job.ExitInternal, `unknown stage "nowhere"`},
	} {
		t.Run(tc.args, func(t *testing.T) {
			a, stdout, stderr := testApp(nil)
			if got := a.Run(t.Context(), strings.Fields(tc.args)); got != tc.exit {
				t.Errorf("exit code %d, want %d", got, tc.exit)
			}
			line := stderr.String()
			if !strings.HasPrefix(line, "lam: ") || strings.Count(line, "\n") != 1 || !strings.Contains(line, tc.want) {
				t.Errorf("stderr %q, want one line with %q", line, tc.want)
			}
			if stdout.Len() > 0 {
				t.Errorf("stdout %q", stdout)
			}
		})
	}
}

func TestEveryCommandHasHelp(t *testing.T) {
	a, _, _ := testApp(nil)
	for _, c := range newRoot(a).Commands() {
		if c.Short == "" || strings.HasSuffix(c.Short, ".") {
			t.Errorf("%s: short help %q", c.Name(), c.Short)
		}
		if findBenchCommand(c.Root(), []string{c.Name()}) != nil {
			continue // another program prints it: see TestPages
		}
		a, stdout, _ := testApp(nil)
		if code := a.Run(t.Context(), []string{c.Name(), "--help"}); code != 0 || stdout.Len() == 0 {
			t.Errorf("%s --help: exit code %d, %d bytes", c.Name(), code, stdout.Len())
		}
	}
}

func TestExitCode(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want int
	}{
		{cmdline.WithExit(3, errors.New("x")), 3},
		{fmt.Errorf("outer: %w", cmdline.WithExit(3, nil)), 3},
		{&apierror.Error{Exit: job.ExitCheckpoint}, job.ExitCheckpoint},
		{errors.New("anything"), job.ExitInternal},
	} {
		if got := apierror.ExitCode(tc.err); got != tc.want {
			t.Errorf("%v: %d, want %d", tc.err, got, tc.want)
		}
	}
}

func TestShowHealth(t *testing.T) {
	all := []doctor.Result{
		{Check: "one", Status: doctor.OK, Detail: "fine"},
		{Check: "two", Status: doctor.Warn, Detail: "so so", Cure: "rest"},
	}
	a, stdout, _ := testApp(nil)
	if err := a.printer().showHealth(all); err != nil {
		t.Errorf("a warning is no failure: %v", err)
	}
	if got := stdout.String(); !strings.Contains(got, "one    OK      fine\n") || !strings.Contains(got, "\ntwo: rest\n") || strings.Contains(got, "\x1b") {
		t.Errorf("%q", got)
	}
	all[0].Status = doctor.Missing
	if err := a.printer().showHealth(all); apierror.ExitCode(err) != exitUnhealthy {
		t.Errorf("error %v", err)
	}
	a.Color = true
	stdout.Reset()
	_ = a.printer().showHealth(all)
	if !strings.Contains(stdout.String(), "\x1b[31mmissing\x1b[0m") {
		t.Errorf("no colour: %q", stdout)
	}
	a.Format = cmdline.FormatJSON
	stdout.Reset()
	_ = a.printer().showHealth(all)
	if strings.Contains(stdout.String(), "\x1b") || !strings.Contains(stdout.String(), `"cure": "rest"`) {
		t.Errorf("%q", stdout)
	}
}

func TestVersionString(t *testing.T) {
	for want, v := range map[string]version.Version{
		"lampause 0.5+ (abc) go1.26": {Release: "0.5+", Version: "v1", Revision: "abc", Go: "go1.26"},
		"lampause 0.5 (v1) go1.26":   {Release: "0.5", Version: "v1", Go: "go1.26"},
	} {
		if got := v.String(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if version.Build().Go == "" {
		t.Error("the build says nothing of its Go version")
	}
}

func TestDirArg(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("run", 0o700); err != nil {
		t.Fatal(err)
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]struct {
		dir   string
		epoch job.Epoch
	}{
		"3": {}, "3@12": {}, "typo": {}, "typo@2": {},
		"run": {here + "/run", 0}, "run@7": {here + "/run", 7}, "./3": {here + "/3", 0},
		"/data/a@b/run": {"/data/a@b/run", 0}, "/data/run@9": {"/data/run", 9}, "/data/run@0": {"/data/run@0", 0},
	} {
		dir, epoch, err := dirArg(text)
		if err != nil || dir != want.dir || dir != "" && epoch != want.epoch {
			t.Errorf("%q: %q epoch %d, %v", text, dir, epoch, err)
		}
	}
}
