package mpirun

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
	"github.com/lampause/lampause/test/faketime"
)

// What is told of a job as its protection changes, in turn.
func TestExposureText(t *testing.T) {
	const none, since = "job 3 is not protected against the loss of a node: ", "job 3 has had no checkpoint since epoch 4: "
	e := exposure{id: job.Label{ID: 3}}
	for i, c := range []struct {
		exposed string
		epoch   job.Epoch
		want    string
	}{
		{"", 0, ""}, // nothing was promised yet
		{"rank 0 is in MPI_Init", 0, none + "rank 0 is in MPI_Init"},
		{"rank 1 is in MPI_Init", 0, ""},
		{"memory budget exceeded", 0, none + "memory budget exceeded"},
		{"rank 0 is in MPI_Init", 0, ""},
		{"", 4, "job 3 is protected: epoch 4 is safe"},
		{"", 5, ""},
		{"memory budget exceeded", 4, since + "memory budget exceeded"},
		{"rank 0 on n1: the disk is full", 4, since + "rank 0 on n1: the disk is full"},
		{"rank 4 on n12: the disk is full", 4, since + "rank 4 on n12: the disk is full"},
		{"rank 5 on n12: the disk is full", 4, ""},
		{"rank 6 on host-3: the disk is full", 4, since + "rank 6 on host-3: the disk is full"},
		{"rank 7 on host-4: the disk is full", 4, since + "rank 7 on host-4: the disk is full"},
	} {
		if got := e.text(control.Protection{Exposed: c.exposed, Epoch: c.epoch}); got != c.want {
			t.Errorf("%d: %q, want %q", i, got, c.want)
		}
	}
}

// Ranks that cannot leave a node in time are told once, also when they could for a while.
func TestStrandedAreTold(t *testing.T) {
	e := exposure{id: job.Label{ID: 3}}
	const told = "job 3: one of its nodes is being drained (`lam nodes` says which, and when), and "
	for i, c := range [][2]string{{"", ""}, {"rank 0 cannot go elsewhere", told + "rank 0 cannot go elsewhere"}, {"", ""}, {"rank 0 cannot go elsewhere", ""}, {"rank 1 cannot", told + "rank 1 cannot"}} {
		if got := e.stranded(c[0]); got != c[1] {
			t.Errorf("%d: %q, want %q", i, got, c[1])
		}
	}
}

// Spares that do not fit are told once, together when they lack the same.
func TestMisfitsAreTold(t *testing.T) {
	e := exposure{id: job.Label{ID: 3}}
	both, avx := []job.NodeID{"n1", "n2"}, "the CPU lacks avx"
	for i, c := range []struct {
		unfit []job.Misfit
		want  []string
	}{
		{nil, nil},
		{[]job.Misfit{{Node: "n4", From: both, Why: avx}}, []string{"spare n4 cannot take over ranks of job 3 from n1, n2: the CPU lacks avx"}},
		{[]job.Misfit{{Node: "n4", From: []job.NodeID{"n1", "n3"}, Why: avx}}, nil}, // ranks moved
		{nil, nil}, // another job has it
		{
			[]job.Misfit{
				{Node: "n4", From: both, Why: avx},
				{Node: "n5", From: both, Why: avx},
				{Node: "n6", From: both[:1], Why: "the CPU lacks fma"},
				{Node: "n7", From: both, Why: avx},
			},
			[]string{
				"spares n5, n7 cannot take over ranks of job 3 from n1, n2: the CPU lacks avx",
				"spare n6 cannot take over ranks of job 3 from n1: the CPU lacks fma",
			},
		},
	} {
		if got := e.misfits(c.unfit); !slices.Equal(got, c.want) {
			t.Errorf("%d: %q, want %q", i, got, c.want)
		}
	}
}

// Connections to the outside are told once for each host.
func TestOutsideIsTold(t *testing.T) {
	e := exposure{id: job.Label{ID: 3}}
	to := func(r job.Rank, at string) job.Outside { return job.Outside{Rank: r, To: netip.MustParseAddrPort(at)} }
	const head = "job 3 has connections to the outside, which are reset if a node dies or their rank moves, and what was sent there is not taken back: "
	for i, c := range []struct {
		list []job.Outside
		want string
	}{
		{nil, ""},
		{[]job.Outside{to(2, "192.0.2.1:27000")}, head + "rank 2 to 192.0.2.1:27000"},
		{[]job.Outside{to(0, "192.0.2.1:3000")}, ""},
		{nil, ""},
		{[]job.Outside{to(2, "192.0.2.1:27000"), to(5, "192.0.2.7:80")}, head + "rank 5 to 192.0.2.7:80"},
		{
			[]job.Outside{to(0, "192.0.2.11:1"), to(1, "192.0.2.12:1"), to(2, "192.0.2.13:1"), to(3, "192.0.2.14:1"), to(4, "192.0.2.15:1"), to(5, "192.0.2.16:1")},
			head + "rank 0 to 192.0.2.11:1, rank 1 to 192.0.2.12:1, rank 2 to 192.0.2.13:1, rank 3 to 192.0.2.14:1, 2 more",
		},
	} {
		if got := e.outside(c.list); got != c.want {
			t.Errorf("%d: %q, want %q", i, got, c.want)
		}
	}
}

// Files that stay are told once for each directory outside, and once for each reason.
func TestStayIsTold(t *testing.T) {
	e := exposure{id: job.Label{ID: 3}}
	const head, tail = "job 3 changes files that may not be rolled back if a node dies: ", "; no journal can be kept there"
	for i, c := range []struct {
		stay job.Stay
		want []string
	}{
		{job.Stay{}, nil},
		{job.Stay{Outside: []string{"/a/x", "/a/y", "/b/z"}, Notes: []string{"big is too large"}}, []string{head + "/a/x, /b/z" + tail, "job 3: big is too large"}},
		{job.Stay{Outside: []string{"/a/new"}, Notes: []string{"big is too large"}}, nil},
		{job.Stay{Notes: []string{"/r/x (2.0GB) is too large", "/r/y could not be kept: 3.0GB are too much"}}, []string{"job 3: /r/x (2.0GB) is too large", "job 3: /r/y could not be kept: 3.0GB are too much"}},
		{job.Stay{Notes: []string{"/r/x (2.1GB) is too large", "/r/y could not be kept: 3.1GB are too much"}}, nil},
		{job.Stay{Outside: []string{"/1/a", "/2/a", "/3/a", "/4/a", "/5/a", "/b/z"}}, []string{head + "/1/a, /2/a, /3/a, /4/a, 1 more" + tail}},
	} {
		if got := e.stay(c.stay); !slices.Equal(got, c.want) {
			t.Errorf("%d: %q, want %q", i, got, c.want)
		}
	}
}

// On a cluster that is too small nobody is told of a short job, and of a longer
// one once.
func TestSmallClusterIsTold(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			lasts time.Duration
			want  string
		}{{29 * time.Second, ""}, {time.Hour, "mpirun: job 3 ends if a node dies: it takes 3 nodes to agree on the loss of one\n"}} {
			var stderr buffer
			s := &session{p: Process{Name: "mpirun", Stderr: &stderr}, id: 3}
			ctx, cancel := context.WithTimeout(t.Context(), c.lasts)
			s.tellSmall(ctx, 30*time.Second)
			cancel()
			if stderr.String() != c.want {
				t.Errorf("after %v: %q, want %q", c.lasts, stderr.String(), c.want)
			}
		}
	})
}

// A job that its user suspended as well does not go on when the urgent one has ended.
func TestYieldText(t *testing.T) {
	for want, p := range map[string]control.Protection{
		"job 3 stands still until urgent job 9 has ended":       {YieldsTo: 9, Suspended: true},
		"job 3 has its processors back, and is still suspended": {Suspended: true},
		"job 3 has its processors back, and goes on":            {},
	} {
		if got := yieldText(job.Label{ID: 3}, p); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// A client that comes when the reason is an old one hears it all the same, and
// every line that the end of the job brings, also with -q.
func TestProtectionIsTold(t *testing.T) {
	f := newFakeJob()
	f.held = true
	f.ended = control.Ended{Summary: "1 recovery", Notes: []string{"files are not as they were:", "  /out"}}
	var asked atomic.Int32
	serve := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/jobs/3/protection" {
			f.ServeHTTP(w, r)
			return
		}
		known := r.URL.Query().Get("known")
		unfit := r.URL.Query().Get("unfit")
		switch n := asked.Add(1); {
		case n == 1 && known == "" && unfit == "":
			controltest.JSON(w, control.Protection{Exposed: "a & b", YieldsTo: 9, Unfit: []job.Misfit{
				{Node: "n4", From: []job.NodeID{"n1"}, Why: "no vdso"},
				{Node: "n4", From: []job.NodeID{"n2"}, Why: "no avx"},
				{Node: "n5", From: []job.NodeID{"n1"}, Why: "no vdso"},
			}})
		case n == 2 && known == "a & b" && unfit == "n4,n5" && r.URL.Query().Get("yields") == "9":
			controltest.JSON(w, control.Protection{Epoch: 2})
		default:
			close(f.finish)
			controltest.JSON(w, control.Protection{Ended: true})
		}
	})
	p, _, stderr, _ := f.start(t)
	controltest.Serve(t, p.Dirs.Runtime, "n1", serve)
	if code := Main(t.Context(), p, []string{"-q", "sh"}); code != 0 {
		t.Errorf("exit code %d", code)
	}
	const want = "mpirun: job 3 stands still until urgent job 9 has ended\n" +
		"mpirun: spares n4, n5 cannot take over ranks of job 3 from n1: no vdso\n" +
		"mpirun: spare n4 cannot take over ranks of job 3 from n2: no avx\n" +
		"mpirun: job 3 is not protected against the loss of a node: a & b\n" +
		"mpirun: job 3 has its processors back, and goes on\n" +
		"mpirun: job 3 is protected: epoch 2 is safe\n" +
		"mpirun: files are not as they were:\nmpirun:   /out\n"
	if stderr.String() != want {
		t.Errorf("stderr %q, want %q", stderr.String(), want)
	}
}

func TestMessagesOfABatchJob(t *testing.T) {
	s := &session{p: Process{BatchJob: "4711_2"}, id: 1}
	e := exposure{id: s.label()}
	_, lines := s.result(errGivenUp, nil, control.Ended{})
	for _, text := range append(lines, e.pace(job.Pace{Every: time.Hour}), e.stranded("stays"), sharedText(e.id, "n1")) {
		if !strings.Contains(text, "job 4711_2") || strings.Contains(text, "--") || strings.Contains(text, "lam ") {
			t.Error(text)
		}
	}
}
