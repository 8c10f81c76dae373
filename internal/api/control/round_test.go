package control

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/test/faketime"
)

// serveAt plays a lamd at socket until the test ends.
func serveAt(t *testing.T, socket string, answer http.HandlerFunc) {
	t.Helper()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{ReadHeaderTimeout: time.Minute, Handler: answer}
	go func() { _ = srv.Serve(ln) }()
	t.Cleanup(func() { _ = srv.Close() })
}

// A node died and took its lamd along, the others elect a leader: whichever
// socket is asked last, the answer of the living counts, for only that keeps a
// patient client waiting. (A client that looked at the dead socket gave up a
// running job.)
func TestALivingLamdTellsMoreThanADeadSocket(t *testing.T) {
	dir := t.TempDir()
	dead, living := filepath.Join(dir, "1"), filepath.Join(dir, "2")
	serveAt(t, living, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = w.Write([]byte(`{"error":"no leader","exit":69}`))
	})
	for _, sockets := range [][]string{{dead, living}, {living, dead}} {
		c := NewClient(func() []string { return append([]string{}, sockets...) }, dir)
		for range 20 { // the order is shuffled
			_, err := c.round(t.Context(), request{method: http.MethodGet, path: "/v1/jobs", again: true})
			var refused *apierror.Error
			if !errors.As(err, &refused) || refused.Text != "no leader" {
				t.Fatalf("error %v, want that of the living lamd", err)
			}
		}
	}
}

// A lamd that hangs takes connections, and says nothing: it is left for another,
// also in the middle of an answer, and asked last from then on.
func TestAHangingLamdIsLeft(t *testing.T) {
	dir := t.TempDir()
	hung := filepath.Join(dir, "1")
	serveAt(t, hung, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/begun" {
			_, _ = w.Write([]byte("{"))
			_ = http.NewResponseController(w).Flush()
		}
		<-r.Context().Done()
	})
	c := NewClient(func() []string { return []string{hung, filepath.Join(dir, "2"), filepath.Join(dir, "3")} }, dir)
	for _, path := range []string{"/silent", "/begun"} {
		r := request{method: http.MethodGet, path: path, again: true, silence: 20 * time.Millisecond}
		if _, err := c.ask(t.Context(), hung, r); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: %v", path, err)
		}
	}
	c.remember(hung, true)
	c.distrust()
	for range 10 { // the order is shuffled
		if o := c.order(); o[2] != hung {
			t.Fatalf("asked in the order %q", o)
		}
	}
}

// `lam checkpoint` waited for ever when it happened to ask a lamd that was stopped.
func TestAnOrderAvoidsAHangingLamd(t *testing.T) {
	dir := t.TempDir()
	hung, awake := filepath.Join(dir, "1"), filepath.Join(dir, "2")
	for _, socket := range []string{hung, awake} {
		ln, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ln.Close() })
		if socket == awake {
			srv := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) })}
			go func() { _ = srv.Serve(ln) }()
		}
	}
	c := NewClient(func() []string { return []string{hung, awake} }, dir)
	c.remember(awake, false) // so it is asked last
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := c.Checkpoint(ctx, 1); err != nil {
		t.Error(err)
	}
}

// All daemons stood still for 20 s, and mpirun ended with 69 although the job went on with them.
func TestWhoWaitsForAJobOutlastsAHangingLamd(t *testing.T) {
	for name, c := range map[string]struct {
		err          error
		patient, met bool
		waits        bool
	}{
		"silent":         {os.ErrDeadlineExceeded, true, true, true},
		"backlog full":   {syscall.EAGAIN, true, true, true},
		"dead":           {syscall.ECONNREFUSED, true, true, false},
		"never answered": {os.ErrDeadlineExceeded, true, false, false},
		"a listing":      {os.ErrDeadlineExceeded, false, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				told := 0
				client := &Client{Notice: func(string) { told++ }}
				if c.met {
					client.remember("1", true)
				}
				tries := trial{request: request{again: true, patient: c.patient}}
				var err error
				for end := time.Now().Add(5 * time.Minute); err == nil && time.Now().Before(end); time.Sleep(readTimeout) {
					err = tries.failed(c.err, client)
				}
				if (err == nil) != c.waits || (told == 1) != c.waits {
					t.Errorf("told %d times: %v", told, err)
				}
			})
		})
	}
	if tells(os.ErrDeadlineExceeded) <= tells(syscall.ECONNREFUSED) {
		t.Error("a dead node's socket hides that a lamd is there")
	}
}

// A lamd has kept a client waiting for a job for longer than retryFor, and breaks off as the leader changes.
// That another is just restarting is no reason to give up the job.
func TestABrokenAnswerTellsMoreThanADeadSocket(t *testing.T) {
	dir := t.TempDir()
	dead, living := filepath.Join(dir, "1"), filepath.Join(dir, "2")
	serveAt(t, living, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("\n")) })
	for _, first := range []string{dead, living} {
		c := NewClient(func() []string { return []string{dead, living} }, dir)
		c.remember(first, true)
		tries := trial{request: request{method: http.MethodGet, path: "/v1/jobs/1/wait", again: true, patient: true}, deadline: time.Now().Add(-time.Hour)}
		resp, err := c.round(t.Context(), tries.request)
		if err == nil {
			_ = resp.Body.Close()
			t.Fatal("an empty answer was taken")
		}
		if err := tries.failed(err, c); err != nil {
			t.Errorf("with %s asked first, the client gives up: %v", first, err)
		}
	}
}
