package node

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
)

// archived asks an archive for the output of job 7 from a cursor on.
func archived(t *testing.T, a *archive, at string) []job.Output {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, "/v1/pods/7.0/v1/output?at="+at, nil)
	if !a.serve(w, r, podOf(7)) {
		t.Fatal("nothing is archived")
	}
	return lamdtest.Frames(t, w.Body)
}

// store makes the archive of job 7 hold one frame.
func store(t *testing.T, a *archive, f job.Output) {
	t.Helper()
	b, err := json.Marshal(f)
	if err == nil {
		err = os.WriteFile(a.path(podOf(7)), b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestArchiveServesLateReaders(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) { f.output = lamdtest.Sending(lamdtest.WholeOutput()...) }
	f := startOne(t, m, s, specOf(7, 1))
	p, _ := m.get(podOf(7))
	a := &archive{dir: filepath.Join(lamdtest.Dir(t), "ended")}
	if err := a.save(lamdtest.Context(t), p); err != nil {
		t.Fatal(err)
	}
	if len(f.signals) != 1 || f.signals[0].Signal != 9 {
		t.Errorf("signals %+v", f.signals)
	}
	for _, c := range []struct {
		at   string
		want []job.Output
	}{
		{"", lamdtest.WholeOutput()},
		{"0.1:8", []job.Output{lamdtest.Frame(2, 0, "", true), lamdtest.Frame(1, 8, "rld", false), lamdtest.Frame(1, 11, "", true)}},
		{"0.1:11", []job.Output{lamdtest.Frame(2, 0, "", true), lamdtest.Frame(1, 11, "", true)}},
	} {
		if diff := cmp.Diff(c.want, archived(t, a, c.at)); diff != "" {
			t.Errorf("at %q: %s", c.at, diff)
		}
	}
	recovered := lamdtest.Frame(1, 0, "hello", false)
	recovered.Gen = 2
	store(t, a, recovered)
	if diff := cmp.Diff([]job.Output{recovered}, archived(t, a, "0.1:5&gen=1")); diff != "" {
		t.Errorf("a reader that has what a recovery took back: %s", diff)
	}
	if got := archived(t, a, "0.1:5&gen=2"); len(got) != 0 {
		t.Errorf("a reader that knows of the recovery: %+v", got)
	}
	if err := a.forget(podOf(7)); err != nil {
		t.Fatal(err)
	}
	if a.serve(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil), podOf(7)) {
		t.Error("an earlier life of the job is served")
	}
	if err := a.forget(podOf(7)); err != nil {
		t.Error(err)
	}
}

func TestArchiveRefusesACutStream(t *testing.T) {
	for name, frames := range map[string][]job.Output{
		"nothing":          nil,
		"one stream":       lamdtest.WholeOutput()[:3],
		"the same twice":   {lamdtest.Frame(1, 0, "", true), lamdtest.Frame(1, 0, "", true)},
		"opened again":     {lamdtest.Frame(1, 0, "", true), lamdtest.Frame(2, 0, "", true), lamdtest.Frame(1, 0, "x", false)},
		"of another rank":  {lamdtest.Frame(1, 0, "", true), {Rank: 1, FD: 2, EOF: true}},
		"not quite output": {{}},
	} {
		t.Run(name, func(t *testing.T) {
			m, s := testPods(t)
			s.hook = func(f *fakePod) { f.output = lamdtest.Sending(frames...) }
			startOne(t, m, s, specOf(7, 1))
			p, _ := m.get(podOf(7))
			a := &archive{dir: filepath.Join(lamdtest.Dir(t), "ended")}
			if err := a.save(lamdtest.Context(t), p); !errors.Is(err, errCut) {
				t.Fatalf("got %v", err)
			}
			left, err := os.ReadDir(a.dir)
			if err != nil || len(left) != 0 {
				t.Errorf("left behind: %v, %v", left, err)
			}
		})
	}
}

func TestArchiveRefusesBadCursor(t *testing.T) {
	a := &archive{dir: lamdtest.Dir(t)}
	if err := os.WriteFile(a.path(podOf(7)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	if !a.serve(w, httptest.NewRequest(http.MethodGet, "/?at=x", nil), podOf(7)) || w.Code != http.StatusBadRequest {
		t.Errorf("status %d", w.Code)
	}
}

func TestArchiveTrim(t *testing.T) {
	a := &archive{dir: lamdtest.Dir(t)}
	base := time.Unix(1_000_000, 0)
	for i := range maxArchived + 5 {
		name := a.path(podOf(job.ID(i + 1)))
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(name, base, base.Add(time.Duration(i)*time.Second)); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.trim(); err != nil {
		t.Fatal(err)
	}
	for i := range maxArchived + 5 {
		_, err := os.Stat(a.path(podOf(job.ID(i + 1))))
		if kept := err == nil; kept != (i >= 5) {
			t.Errorf("job %d: kept %v", i+1, kept)
		}
	}
}

func TestAfterCursor(t *testing.T) {
	for at, want := range map[int64]string{0: "abc", 4: "abc", 5: "abc", 6: "bc", 8: "", 99: ""} {
		o := lamdtest.Frame(1, 5, "abc", false)
		if ok := afterCursor(&o, control.Cursor{{FD: 1}: at}); ok != (want != "") || string(o.Data) != want {
			t.Errorf("from %d: %v %q", at, ok, o.Data)
		} else if ok && o.Offset != max(5, at) {
			t.Errorf("from %d: offset %d", at, o.Offset)
		}
	}
	o := lamdtest.Frame(1, 5, "", true)
	if !afterCursor(&o, control.Cursor{{FD: 1}: 5}) {
		t.Error("an end was cut away")
	}
}

func TestArchiveServesTheNewest(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) { f.output = lamdtest.Sending(lamdtest.WholeOutput()...) }
	startOne(t, m, s, specOf(7, 1))
	p, _ := m.get(podOf(7))
	a := &archive{dir: filepath.Join(lamdtest.Dir(t), "ended")}
	if err := a.save(lamdtest.Context(t), p); err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]string{"&tail=7": "o world", "0.1:8&tail=7": "rld", "&tail=100": "hello world", "&tail=7&gen=0": "o world"} {
		var got []byte
		for _, f := range archived(t, a, query) {
			got = append(got, f.Data...)
		}
		if string(got) != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
}

// TestArchiveTakesBack: the job went back to byte 4 and ended before the place where an
// onlooker was, who then comes back.
func TestArchiveTakesBack(t *testing.T) {
	a := &archive{dir: lamdtest.Dir(t)}
	again := lamdtest.Frame(1, 0, "day 1 again", true)
	again.Gen = 2
	store(t, a, again)
	back := job.Output{FD: 1, Gen: 2}
	newest := job.Output{FD: 1, Offset: 6, Data: []byte("again"), EOF: true, Gen: 2}
	rest := job.Output{FD: 1, Offset: 9, Data: []byte("in"), EOF: true, Gen: 2}
	for query, want := range map[string][]job.Output{
		"0.1:40&tail=5&gen=1": {back, newest},
		"0.1:40&tail=5":       {back, newest},
		"0.1:9&tail=5&gen=2":  {rest},
		"&tail=5&gen=1":       {newest},
	} {
		if d := cmp.Diff(want, archived(t, a, query)); d != "" {
			t.Errorf("%s: %s", query, d)
		}
	}
}
