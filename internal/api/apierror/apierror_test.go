package apierror

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
)

// TestCodes is the vocabulary.
func TestCodes(t *testing.T) {
	want := []struct {
		code   Code
		again  bool
		exit   int
		status int
		text   string
	}{
		{Malformed, false, job.ExitUsage, 400, "the request is malformed"},
		{Forbidden, false, job.ExitPermission, 403, "not permitted"},
		{NoSuch, false, job.ExitUsage, 404, "not known there"},
		{Stale, false, job.ExitInternal, 409, "the request comes too late"},
		{Refused, false, job.ExitInternal, 409, "refused"},
		{Busy, false, job.ExitUsage, 409, "not possible in this state"},
		{NoRoom, false, job.ExitNoNodes, 409, "not enough nodes or slots"},
		{NoSpace, false, job.ExitInternal, 507, "no space left"},
		{NotNow, true, job.ExitInternal, 409, "not possible at the moment"},
		{Ended, false, job.ExitUsage, 410, "it has ended"},
		{StaleBoot, false, job.ExitConfig, 412, "this boot of the node was declared dead"},
		{Impossible, false, job.ExitInternal, 422, "cannot be done"},
		{NoCopy, false, job.ExitNoNodes, 422, "no node has the image intact"},
		{Internal, false, job.ExitInternal, 500, "internal error"},
		{Unavailable, true, job.ExitNoNodes, 503, "no answer"},
	}
	if len(want) != len(codes()) {
		t.Errorf("%d codes in this table, %d in the vocabulary", len(want), len(codes()))
	}
	for _, c := range append(want, struct {
		code   Code
		again  bool
		exit   int
		status int
		text   string
	}{"of a later release", false, job.ExitInternal, 500, "internal error"}) {
		e := &Error{Code: c.code}
		if e.Repeatable() != c.again || e.ExitCode() != c.exit || c.code.Status() != c.status || e.Error() != c.text {
			t.Errorf("%s: repeatable %v, exit %d, status %d, text %q; want %+v", c.code, e.Repeatable(), e.ExitCode(), c.code.Status(), e.Error(), c)
		}
		if got := e.Final(); got.Repeatable() || got.Error() != c.text && !c.again {
			t.Errorf("%s: final: %+v", c.code, got)
		}
	}
}

// TestTravels: an error arrives as it was sent, whatever it was wrapped in.
func TestTravels(t *testing.T) {
	for name, c := range map[string]struct {
		send error
		want Error
	}{
		"ours":          {New(NoSuch, "no job %d", 7), Error{Code: NoSuch, Text: "no job 7", Exit: job.ExitUsage}},
		"wrapped":       {fmt.Errorf("n1: %w", New(Refused, "no").WithExit(job.ExitNoNodes)), Error{Code: Refused, Text: "no", Exit: job.ExitNoNodes}},
		"without text":  {&Error{Code: Ended}, Error{Code: Ended, Text: "it has ended", Exit: job.ExitUsage}},
		"all fields":    {&Error{Code: StaleBoot, Text: "dead", Exit: 1, Tell: true, Boot: 5}, Error{Code: StaleBoot, Text: "dead", Exit: 1, Tell: true, Boot: 5}},
		"anything else": {errors.New("disk full"), Error{Code: Internal, Text: "disk full", Exit: job.ExitInternal}},
		"a full disk":   {fmt.Errorf("write: %w", syscall.ENOSPC), Error{Code: NoSpace, Text: "write: no space left on device", Exit: job.ExitInternal}},
		"a later code":  {&Error{Code: "moon-phase", Text: "full", Exit: 3}, Error{Code: "moon-phase", Text: "full", Exit: 3}},
	} {
		w := httptest.NewRecorder()
		Write(w, c.send)
		if got := Read(w.Result()); *got != c.want {
			t.Errorf("%s: %+v, want %+v", name, *got, c.want)
		}
	}
}

// TestForeignAnswers: what does not speak the vocabulary is classed by its
// status, and what that does not tell is not repeated.
func TestForeignAnswers(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
		want   Error
	}{
		{409, `{"error":"offset 3 is next","exit":70}`, Error{Code: Stale, Text: "offset 3 is next", Exit: 70}},
		{503, `{"error":"not restored yet","exit":70}`, Error{Code: Unavailable, Text: "not restored yet", Exit: 70}},
		{502, "", Error{Code: Unavailable, Text: "502 Bad Gateway: ", Exit: job.ExitNoNodes}},
		{422, "{}", Error{Code: Impossible, Text: "422 Unprocessable Entity: {}", Exit: job.ExitInternal}},
		{418, "what?", Error{Code: Internal, Text: "418 I'm a teapot: what?", Exit: job.ExitInternal}},
		{503, strings.Repeat("x", 500), Error{Code: Unavailable, Text: "503 Service Unavailable: " + strings.Repeat("x", 200), Exit: job.ExitNoNodes}},
	} {
		w := httptest.NewRecorder()
		http.Error(w, c.body, c.status)
		resp := w.Result()
		resp.Status = fmt.Sprintf("%d %s", c.status, http.StatusText(c.status))
		if got := Read(resp); *got != c.want {
			t.Errorf("%d %q: %+v, want %+v", c.status, c.body, *got, c.want)
		}
	}
}

func TestExitCode(t *testing.T) {
	died := exec.Command("/bin/sh", "-c", "exit 3").Run()
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0},
		{errors.New("x"), job.ExitInternal},
		{fmt.Errorf("run: %w", New(Forbidden, "no")), job.ExitPermission},
		{New(Malformed, "daemon: %w", died), job.ExitUsage}, // the outermost counts
		{died, 3},
	} {
		if got := ExitCode(c.err); got != c.want {
			t.Errorf("%v: exit %d, want %d", c.err, got, c.want)
		}
	}
}

func TestCause(t *testing.T) {
	err := fmt.Errorf("start: %w", New(NoSuch, "pod 3: %w", fs.ErrNotExist))
	if !errors.Is(err, fs.ErrNotExist) || CodeOf(err) != NoSuch || CodeOf(fs.ErrNotExist) != "" {
		t.Errorf("%v: code %q", err, CodeOf(err))
	}
}
