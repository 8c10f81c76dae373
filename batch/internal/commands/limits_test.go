package commands

import "testing"

func TestLongDuration(t *testing.T) {
	for text, want := range map[string]string{
		"0": "0", "90m": "1h30m0s", "30d": "30d", "1.5d": "36h0m0s", "1d12h": "36h0m0s", "30-00:00:00": "30d", "48:00:00": "2d", "1-12": "36h0m0s", "0-1:30": "1h30m0s", "2:30": "2m30s",
		"": "", "30": "", "d": "", "-1h": "", "soon": "", "999999d": "",
	} {
		var d longDuration
		if err := d.Set(text); (err == nil) != (want != "") || err == nil && d.String() != want {
			t.Errorf("%q is %s, want %q: %v", text, &d, want, err)
		}
	}
}
