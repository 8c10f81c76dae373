package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// ownerOnly are the requests that only a job's owner may make.
var ownerOnly = []string{
	"POST /v1/jobs/7/checkpoint", "POST /v1/jobs/7/suspend", "POST /v1/jobs/7/resume", "POST /v1/jobs/7/vacate",
	"POST /v1/jobs/7/kill", "POST /v1/jobs/7/output/ack", "POST /v1/jobs/7/signal?n=9", "POST /v1/jobs/7/stdin?offset=0",
	"POST /v1/jobs/7/restart", "GET /v1/jobs/7/output",
	"POST /v1/jobs/7/checkpoint?to=/tmp", "POST /v1/jobs/7/vacate?to=/tmp",
	"GET /v1/jobs/7", "GET /v1/jobs/7/wait", "GET /v1/jobs/7/protection", "POST /v1/jobs/7/preflight",
}

// permissionAPI fails the test when anything is done to job 7.
func permissionAPI(t *testing.T) *API {
	t.Helper()
	w := newWorld()
	untouched := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("reached the pod: %s", r.URL.Path) })
	a := w.api(t, lamdtest.Nodes{"n1": untouched})
	a.cfg.Apply = func(context.Context, scheduler.Command) error {
		t.Error("reached the log")
		return nil
	}
	return a
}

func request(line string) *http.Request {
	method, target, _ := strings.Cut(line, " ")
	return httptest.NewRequest(method, target, nil)
}

// Lists have what the caller may ask for.
func TestListsAreOfTheCaller(t *testing.T) {
	a := permissionAPI(t)
	st := *a.cfg.State()
	st.Events = append(st.Events, scheduler.Event{Seq: 99, Job: 7})
	a.cfg.State = func() *scheduler.State { return &st }
	for uid, want := range map[uint32]bool{7777: false, a.cfg.State().Jobs[7].Spec.UID: true} {
		for _, line := range []string{"GET /v1/jobs", "GET /v1/events"} {
			got := ask(t, as(uid, a.Handler()), request(line)).Body.String()
			if strings.Contains(got, `"job":7`) != want {
				t.Errorf("uid %d, %s: %s", uid, line, got)
			}
		}
	}
}

func TestOtherUsersAreRefused(t *testing.T) {
	other := uint32(1001)
	if os.Getuid() == int(other) {
		other++
	}
	a := permissionAPI(t)
	for _, line := range ownerOnly {
		if w := ask(t, as(other, a.Handler()), request(line)); w.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s", line, w.Code, w.Body)
		}
		if w := ask(t, a.Handler(), request(line)); w.Code != http.StatusForbidden {
			t.Errorf("%s without a caller: %d %s", line, w.Code, w.Body)
		}
	}
	if w := ask(t, a.Handler(), request("POST /v1/jobs")); w.Code != http.StatusForbidden {
		t.Errorf("submission without a caller: %d", w.Code)
	}
}

// Everything that names a job says so when there is none, before it asks who
// wants to know; numbers that are none are usage errors.
func TestUnknownJobs(t *testing.T) {
	a := permissionAPI(t)
	for _, line := range append([]string{"GET /v1/jobs/7", "GET /v1/jobs/7/wait"}, ownerOnly...) {
		if strings.Contains(line, "restart") {
			continue // asks the stores
		}
		if w := ask(t, as(1000, a.Handler()), request(strings.Replace(line, "/7", "/8", 1))); w.Code != http.StatusNotFound {
			t.Errorf("%s of no job: %d", line, w.Code)
		}
		if w := ask(t, as(1000, a.Handler()), request(strings.Replace(line, "/7", "/x", 1))); w.Code != http.StatusBadRequest {
			t.Errorf("%s of x: %d", line, w.Code)
		}
	}
}

func TestOwnerAndOperatorMay(t *testing.T) {
	me := uint32(os.Getuid())
	for _, c := range []struct {
		c   control.Caller
		uid uint32
		may bool
	}{
		{control.Caller{UID: 1000}, 1000, true},
		{control.Caller{UID: me}, me + 1, true},
		{control.Caller{UID: me + 1}, me + 1, true},
		{control.Caller{UID: me + 1}, me + 2, false},
		{control.Caller{UID: me + 1, GID: me}, me, false},
	} {
		if got := c.c.May(c.uid); got != c.may {
			t.Errorf("%+v of %d: %v", c.c, c.uid, got)
		}
	}
}

// The owner of a job is who the kernel says, not who the job says.
func TestSubmissionBelongsToItsCaller(t *testing.T) {
	w := newWorld()
	a := w.api(t, lamdtest.Nodes{})
	a.cfg.Apply = func(_ context.Context, c scheduler.Command) error {
		if s := c.Submit.Spec; s.UID != 1000 || s.GID != 1000 {
			t.Errorf("owner %d:%d", s.UID, s.GID)
		}
		w.change(func(st *scheduler.State, _ *scheduler.Job) { st.Keys = map[string]job.ID{c.Submit.Key: 9} })
		return nil
	}
	spec := job.Spec{
		Argv: []string{"/bin/true"}, Dir: "/", Ranks: 1, Replicas: 2, MapBy: job.MapByBlock, OnFailure: job.OnFailurePause,
		NoSpare: job.NoSpareWait, Output: job.OutputLive, Files: "truncate", UID: 0, GID: 0,
	}
	r := httptest.NewRequest(http.MethodPost, "/v1/jobs", strings.NewReader(string(lamdtest.JSON(t, spec))))
	r.Header.Set(headerUID, "0")
	r.Header.Set(control.HeaderKey, "k")
	if got := ask(t, as(1000, a.Handler()), r); got.Code != http.StatusOK || strings.TrimSpace(got.Body.String()) != `{"job":9}` {
		t.Errorf("%d %s", got.Code, got.Body)
	}
}

// Who may stop the jobs of others: the user of the daemons, and the group that the site names.
func TestWhoMayStartUrgentJobs(t *testing.T) {
	other := uint32(1001)
	if os.Getuid() == int(other) {
		other++
	}
	spec := job.Spec{
		Argv: []string{"/bin/true"}, Dir: "/", Ranks: 1, Replicas: 2, MapBy: job.MapByBlock, OnFailure: job.OnFailurePause,
		NoSpare: job.NoSpareWait, Output: job.OutputLive, Files: "truncate", Class: job.ClassUrgent,
	}
	for name, c := range map[string]struct {
		uid  uint32
		site string
		want string // "" = he may
	}{
		"who runs the daemons":  {uint32(os.Getuid()), "", ""},
		"anybody":               {other, "", "only the user who runs the cluster"},
		"a member":              {other, fmt.Sprintf("urgent_group = %d", other), ""},
		"a member of another":   {other, fmt.Sprintf("urgent_group = %d", other+1), "only members of group"},
		"a group by its name":   {0, `urgent_group = "root"`, ""},
		"no such group":         {other, `urgent_group = "no-such-group"`, "no-such-group"},
		"a file that is broken": {other, "urgent_group = ", "who may stop the jobs of others is not known"},
	} {
		t.Run(name, func(t *testing.T) {
			a := permissionAPI(t)
			a.cfg.Site = filepath.Join(t.TempDir(), "lamd.toml")
			if err := os.WriteFile(a.cfg.Site, []byte(c.site), 0o600); err != nil {
				t.Fatal(err)
			}
			let := errors.New("let through")
			if c.want == "" {
				a.cfg.Apply = func(context.Context, scheduler.Command) error { return let }
				c.want = let.Error()
			}
			r := httptest.NewRequest(http.MethodPost, "/v1/jobs", strings.NewReader(string(lamdtest.JSON(t, spec))))
			if got := ask(t, as(c.uid, a.Handler()), r); !strings.Contains(got.Body.String(), c.want) {
				t.Errorf("%d %s", got.Code, got.Body)
			}
		})
	}
}

// What a job or its images say of its class is their owner's word, whoever restarts it.
func TestClassOfARestartedJob(t *testing.T) {
	a := permissionAPI(t)
	a.cfg.Site = filepath.Join(t.TempDir(), "none")
	root := uint32(os.Getuid())
	for _, c := range []struct {
		by, owner uint32
		want      string
	}{{root, root, ""}, {root + 1, root + 1, job.ClassNormal}, {root, root + 1, job.ClassNormal}} {
		a.cfg.Apply = func(_ context.Context, cmd scheduler.Command) error {
			if got := cmd.Restart.Class; got != c.want {
				t.Errorf("%+v: %q", c, got)
			}
			return nil
		}
		known := &scheduler.Job{Spec: job.Spec{Class: job.ClassUrgent, UID: c.owner}}
		normal, err := a.begin(control.WithCaller(t.Context(), control.Caller{UID: c.by}), scheduler.Restart{}, known, "", "")
		if err != nil || strings.Contains(normal, "only the user who runs the cluster") != (c.want != "") {
			t.Errorf("%+v: %q, %v", c, normal, err)
		}
	}
}

// A lost supervisor is no end of stdin: the bytes wait for its replacement.
func TestStdinWaitsForALostPod(t *testing.T) {
	w := newWorld()
	lost := http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Pods[0].Node = "n2" })
		apierror.Write(rw, apierror.New(apierror.NoSuch, "supervisor of job 7 is gone"))
	})
	taken := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("offset") != "5" || r.URL.Path != "/v1/pods/7.0/v1/stdin" {
			t.Errorf("asked %s", r.URL)
		}
		nodeapi.WriteJSON(rw, struct{}{})
	})
	a := w.api(t, lamdtest.Nodes{"n1": lost, "n2": taken})
	a.cfg.Lead = leads(1)
	send := func() *httptest.ResponseRecorder {
		r := httptest.NewRequest(http.MethodPost, "/v1/jobs/7/stdin?offset=5", strings.NewReader("abc"))
		return ask(t, as(1000, a.Handler()), r)
	}
	if got := send(); got.Code != http.StatusOK || strings.TrimSpace(got.Body.String()) != `{"offset":8,"safe":8}` {
		t.Errorf("%d %s", got.Code, got.Body)
	}
	w.end()
	if got := send(); got.Code != http.StatusGone {
		t.Errorf("an ended job: %d %s", got.Code, got.Body)
	}
}
