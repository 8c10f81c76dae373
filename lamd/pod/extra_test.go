package pod

import (
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/hostnet"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/mpi"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/lamd/pod/stdio"
	"github.com/lampause/lampause/mpi/pmi"
)

// An epoch that is taken just after the end of a rank, which is not on record yet,
// remembers it: the freeze left the rank out.
func TestEpochAtTheEndOfARank(t *testing.T) {
	server, err := pmi.New(pmi.Config{Size: 1, Local: []job.Rank{0}})
	if err != nil {
		t.Fatal(err)
	}
	server.Pause()
	streams, err := stdio.New(t.TempDir(), []job.Rank{0}, 1, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	procs := launch.New(launch.Config{Spec: &job.Spec{Ranks: 1}, Local: []job.Rank{0}})
	procs.PutBack([]job.Exit{{Rank: 0}})
	s := &supervisor{net: &hostnet.Network{}, stdio: streams, mpi: &mpi.Library{Server: server}, exits: record.NewExits(""), procs: procs, callbacks: &callbacks.Programs{}}
	x, err := s.capture(1)
	if err != nil {
		t.Fatal(err)
	}
	if len(x.Exits) != 1 {
		t.Errorf("ended: %v", x.Exits)
	}
}

// What a pod stores in an image besides processes: names are the format's.
func TestExtraRoundTrip(t *testing.T) {
	const text = `{"version":1,"epoch":3,"pmi":{},"outputs":[{"rank":1,"fd":2,"offset":7,"tail":"YWJj"}],"stdin":{"consumed":5},"pids":{"1":1024}}`
	x, err := decodeExtra([]byte(text))
	if err != nil || len(x.Counts()) != 2 {
		t.Fatalf("%+v %v", x, err)
	}
	if b, err := x.encode(); err != nil || string(b) != text {
		t.Errorf("%s %v, want\n%s", b, err, text)
	}
	if _, err := decodeExtra([]byte(`{"version":2}`)); err == nil {
		t.Error("another version was accepted")
	}
}

func FuzzExtra(f *testing.F) {
	f.Add([]byte(`{"version":1}`))
	f.Fuzz(func(_ *testing.T, blob []byte) { _, _ = decodeExtra(blob) })
}
