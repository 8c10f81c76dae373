package usertext

import "testing"

func TestDuration(t *testing.T) {
	for text, want := range map[string]string{
		"0": "0", "90m": "1h30m0s", "1.5s": "1.5s", "200ms": "200ms", "-1h": "-1h0m0s", "-24h": "-24h0m0s", "30d": "30d", "1.5d": "36h0m0s", "1d12h": "36h0m0s",
		"00:30:00": "30m0s", "30-00:00:00": "30d", "48:00:00": "2d", "1-12": "36h0m0s", "0-1:30": "1h30m0s", "2:30": "2m30s", "1-00:00:00": "1d",
		"": "", "30": "", "d": "", "-1d": "", "1d-1h": "", "1h1d": "", "soon": "", "999999d": "", "1:2:3:4": "", "-00:01:00": "",
	} {
		var d Duration
		if err := d.Set(text); (err == nil) != (want != "") || err == nil && d.String() != want {
			t.Errorf("%q is %s, want %q: %v", text, &d, want, err)
		}
	}
}

func TestSpan(t *testing.T) {
	for text, want := range map[string]string{
		"0": "0s", "250.4ms": "250ms", "2.44s": "2.4s", "7s": "7s", "42.4s": "42s", "59.7s": "1m", "63s": "1m03s", "10m": "10m",
		"59m59.7s": "1h", "65m": "1h05m", "3d": "72h",
	} {
		if d, err := ParseDuration(text); err != nil || Span(d) != want {
			t.Errorf("%s: %s, %v; want %s", text, Span(d), err, want)
		}
	}
}
