package lsf

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
)

// withBjobs returns a client whose bjobs is a shell script.
func withBjobs(t *testing.T, script string) *system.Client {
	t.Helper()
	bin := t.TempDir()
	if err := os.WriteFile(bin+"/bjobs", []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return system.NewClient(func(key string) string { return map[string]string{"PATH": bin}[key] })
}

func TestTimeLeft(t *testing.T) {
	const noColumns = `[ "$1" = -l ] || exit 255; `
	for script, want := range map[string]time.Duration{
		"echo '23:59 L'": 24*time.Hour - time.Minute,
		"echo -":         system.Unlimited,
		noColumns + `printf ' RUNLIMIT   \n 10.0 min   \n'`:                              10 * time.Minute,
		noColumns + `printf ' CPULIMIT      RUNLIMIT\n 5.0 min of n1  90.0 min of n1\n'`: 90 * time.Minute,
	} {
		r := &run{Detected: system.Detected{Described: &system.Described{Client: withBjobs(t, script)}}, started: time.Now()}
		if o, err := r.Outlook(t.Context()); err != nil || (want-o.Left).Abs() > time.Minute/2 {
			t.Errorf("%s: %v, %v", script, o.Left, err)
		}
	}
}

func TestQuery(t *testing.T) {
	for script, want := range map[string]system.Status{
		"echo 'Job <7> is not found' >&2; exit 255":                                   {Ended: true, Unknown: true},
		"echo '7 me DONE normal'; echo '7 me PEND normal'":                            {},
		`echo 'Job <7> is not found' >&2; [ "$LSB_BJOBS_CONSISTENT_EXIT_CODE" != Y ]`: {Ended: true, Unknown: true},
		`[ "$2" = -o ] && echo '7 me RUN q' || echo '7 my-job DONE q'`:                {Running: true},
		`[ "$2" != -o ] && echo '7 me RUN q'`:                                         {Running: true},
		"echo '7 me SSUSP normal'":                                                    {Running: true},
		"echo '7 me EXIT normal'; echo '10:13: Exited.'":                              {Ended: true},
		"echo '7 me EXIT q'; echo '10:13: Exited with exit code'":                     {Ended: true, MayReturn: true},

		// A requeued job returns to the queue between two calls.
		`[ -e "$0.asked" ] && echo '7 me PEND q' || echo '7 me EXIT q'; : >"$0.asked"`: {},
	} {
		if got, err := (Scheduler{}).Query(t.Context(), withBjobs(t, script), system.Identity{Number: "7"}); got != want || err != nil {
			t.Errorf("%s: %+v, %v", script, got, err)
		}
	}
	if got, err := (Scheduler{}).Query(t.Context(), withBjobs(t, "echo batch system daemon not responding"), system.Identity{Number: "7"}); got.Ended || err == nil {
		t.Errorf("without an answer: %+v, %v", got, err)
	}
}

func TestScriptAsOperand(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"job.sh": "#!/bin/sh\n#BSUB -n 8\n./simulate\n", "plain.sh": "./simulate\n", "on/lsf.conf": "LSB_BSUB_PARSE_SCRIPT=Y\n", "off/lsf.conf": "# LSB_BSUB_PARSE_SCRIPT=Y\n",
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		file, variable, conf string
		script               bool
	}{{"job.sh", "Y", "off", true}, {"job.sh", "N", "on", false}, {"job.sh", "", "on", true}, {"job.sh", "", "off", false}, {"plain.sh", "Y", "on", false}} {
		t.Setenv("LSB_BSUB_PARSE_SCRIPT", c.variable)
		t.Setenv("LSF_ENVDIR", c.conf)
		options, operands := system.SplitOptions([]string{"-hl", "-M", "4G", "-ti", c.file, "x"}, Scheduler{}.CountValues)
		got, err := Scheduler{}.FindScript(options, operands)
		if err != nil || c.script && (got.Path != c.file || len(got.Args) != 1) || !c.script && got.Command != c.file+" x" {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}
