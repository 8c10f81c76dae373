package bench

import (
	"slices"
	"testing"
)

func TestFabricCounters(t *testing.T) {
	const (
		verbs   = "lampause fabric: closings=2 resent=3 socket_bytes=0 shm_bytes=5 verbs_bytes=70\n"
		sockets = "[1] lampause fabric: closings=1 resent=0 socket_bytes=9 shm_bytes=1 verbs_bytes=0\n"
		warning = "lampause fabric: no device\n"
	)
	for said, want := range map[string]string{"": "neither", warning: "neither", verbs: "verbs", sockets: "sockets", verbs + sockets: "both"} {
		if got := SumFabricCounters(said).Carried(); got != want {
			t.Errorf("%q: %s, want %s", said, got, want)
		}
	}
	want := FabricCounters{Endpoints: 2, Closings: 3, Resent: 3, SocketBytes: 9, SharedBytes: 6, VerbsBytes: 70}
	if got := SumFabricCounters(verbs + warning + sockets); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// A ratio of 1.2 misses the bar of short messages, and meets that of long ones.
func TestFabricBars(t *testing.T) {
	var r Result
	for _, f := range figures(Trips, Outcome{Stdout: "8 bytes: 12 us\n65536 bytes: 12 us\n1048576 bytes: 12 us\n"}) {
		r.Fabric = append(r.Fabric, Comparison{What: f.what, Ways: []Timed{{Sample: Summarize([]float64{f.value})}, {Sample: Summarize([]float64{10})}}})
	}
	var verdicts []string
	for _, row := range r.Rows() {
		if row.Name == "  ratio" {
			verdicts = append(verdicts, row.Verdict)
		}
	}
	if want := []string{Missed, "", Met}; !slices.Equal(verdicts, want) {
		t.Errorf("%q, want %q", verdicts, want)
	}
}
