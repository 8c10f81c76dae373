package member

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// A node leaves the log, then its vote goes, and only then it ends. While it leads, another
// one has to take over first. What the log refuses leaves it as it was.
func TestLeave(t *testing.T) {
	for name, c := range map[string]struct {
		refusal *apierror.Error
		leads   bool
		status  int
		asked   string
	}{
		"free":           {status: http.StatusOK, asked: "/v1/leave /v1/leave /v1/anew"}, // the first one comes during an election
		"with pods":      {refusal: &apierror.Error{Code: apierror.Busy, Text: "holds ranks", Exit: 64}, status: http.StatusConflict, asked: "/v1/leave /v1/leave"},
		"while it leads": {leads: true, status: http.StatusOK, asked: "down /v1/leave /v1/leave /v1/anew"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var asked []string
			m := joining(t, func(w http.ResponseWriter, r *http.Request) {
				asked = append(asked, r.URL.Path)
				var err error
				switch {
				case len(slices.DeleteFunc(slices.Clone(asked), func(s string) bool { return s == "down" })) == 1:
					err = nodeapi.ErrNotLeading
				case c.refusal != nil:
					err = c.refusal
				case r.URL.Path == "/v1/leave":
					var ref scheduler.NodeRef
					if err := nodeapi.ReadJSON(r, &ref); err != nil || ref != (scheduler.NodeRef{Node: "n1", Boot: 2}) {
						t.Errorf("%+v, %v", ref, err)
					}
				}
				if err != nil {
					apierror.Write(w, err)
					return
				}
				nodeapi.WriteJSON(w, 3)
			})
			others := m.cfg.Leader.Who
			m.cfg.Leader.Who = func() (job.NodeID, bool) {
				if c.leads {
					return "n1", true
				}
				return others()
			}
			m.cfg.StepDown = func(context.Context) error {
				asked = append(asked, "down")
				c.leads = false
				return nil
			}
			w := httptest.NewRecorder()
			m.ServeLeave(w, httptest.NewRequest(http.MethodPost, "/v1/node/leave", nil))
			if w.Code != c.status || m.leaving.Load() != (c.refusal == nil) || strings.Join(asked, " ") != c.asked {
				t.Errorf("%d %s, leaving %v, asked %v", w.Code, w.Body, m.leaving.Load(), asked)
			}
			select {
			case <-m.left:
				if c.refusal != nil {
					t.Error("the daemon ends")
				}
			default:
				if c.refusal == nil {
					t.Error("the daemon goes on")
				}
			}
			if c.refusal != nil && !strings.Contains(w.Body.String(), c.refusal.Text) {
				t.Errorf("%s", w.Body)
			}
		})
	}
}
