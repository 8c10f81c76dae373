package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
)

// answerToOwner returns the status and the last line of the answer to the owner of job 7.
func answerToOwner(a *API, line string) (int, string) {
	got := httptest.NewRecorder()
	as(1000, a.Handler()).ServeHTTP(got, request(line))
	body := strings.TrimSpace(got.Body.String())
	return got.Code, body[strings.LastIndexByte(body, '\n')+1:]
}

func TestStreamEnd(t *testing.T) {
	const output = "GET /v1/jobs/7/output"
	for name, c := range map[string]struct {
		state         job.State
		node          job.NodeID
		request, want string
	}{
		"all output":  {job.Done, "n1", output, `{"end":true}`},
		"failed job":  {job.Failed, "n9", output + "?from=0.1:4", `{"end":true}`},
		"lost output": {job.Done, "n9", output, `{"end":true,"lost":"node n9, which had the output of ranks [0], does not have it any more"}`},
		"all events":  {job.Done, "n1", "GET /v1/events", `{"end":true}`},
		"no events":   {job.Done, "n1", "GET /v1/events?job=8", `{"end":true}`},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			w.change(func(st *scheduler.State, j *scheduler.Job) {
				j.State, j.Pods[0].Node = c.state, c.node
				st.Events = []scheduler.Event{{Seq: 4, Name: "job.ended", Job: 7}, {Seq: 5, Name: "node.left"}}
			})
			a := w.api(t, lamdtest.Nodes{"n1": http.HandlerFunc(lamdtest.Sending(lamdtest.WholeOutput()...))})
			if _, got := answerToOwner(a, c.request); got != c.want {
				t.Errorf("last line %s, want %s", got, c.want)
			}
		})
	}
}
