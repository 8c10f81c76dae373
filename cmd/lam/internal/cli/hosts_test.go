package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// TestScraped: a port alone is one of the loopback, and the option comes before the setting.
func TestScraped(t *testing.T) {
	for _, c := range []struct {
		option, setting, want string
		exit                  int // and then the error names where the text came from
	}{
		{"", "", "", 0},
		{"7945", "", "127.0.0.1:7945", 0},
		{"0.0.0.0:7945", "1", "0.0.0.0:7945", 0},
		{"", "[::1]:7945", "[::1]:7945", 0},
		{"0", "7945", "", job.ExitUsage},
		{":7945", "", "", job.ExitUsage},
		{"h1:7945", "", "", job.ExitUsage},
		{"", "on", "", job.ExitConfig},
		{"7948", "", "", job.ExitUsage},
		{"", "0.0.0.0:7946", "", job.ExitConfig},
	} {
		a, _, _ := testApp(map[string]string{"LAM_METRICS": c.setting})
		got, err := (&bootCommand{app: a, metrics: c.option}).scraped()
		from := map[int]string{job.ExitUsage: "--metrics", job.ExitConfig: "LAM_METRICS"}[c.exit]
		if apierror.ExitCode(err) != c.exit || err != nil && !strings.HasPrefix(err.Error(), from+" ") {
			t.Errorf("%+v: %v", c, err)
		}
		var want []string
		if c.want != "" {
			want = []string{"--metrics", c.want}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
