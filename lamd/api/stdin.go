package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// stdinTry bounds one request to the pod of rank 0. A pod accepts no more input while its
// rank does not read, so this timeout also expires on healthy nodes.
const stdinTry = 10 * time.Second

// stdin hands bytes to the rank that reads them, wherever it is at the time. A pod
// that was rebuilt may want earlier bytes first: the answer says so.
func (a *API) stdin(w http.ResponseWriter, r *http.Request) {
	_, j, err := a.find(r)
	if err != nil {
		apierror.Write(w, err)
		return
	}
	offset, err := intQuery(r, "offset")
	if err != nil {
		apierror.Write(w, err)
		return
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, nodeapi.MaxBody))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "stdin: %w", err))
		return
	}
	if j.StartsAgain() && j.Input == nil && (len(data) > 0 || r.URL.Query().Get("eof") == "1") {
		input := scheduler.Input{Job: j.ID, Empty: offset+len(data) == 0}
		_ = a.cfg.Apply(r.Context(), scheduler.Command{Input: &input}) //nolint:errcheck // the sender asks every second until the first commit
	}
	for began := time.Now(); r.Context().Err() == nil; {
		st := a.cfg.State()
		now := st.Jobs[j.ID]
		_, leads := a.cfg.Lead.Term()
		switch {
		case now == nil || now.State.Final():
			apierror.Write(w, apierror.New(apierror.Ended, "job %d has ended", j.ID))
			return
		case !leads:
			apierror.Write(w, nodeapi.ErrNotLeading)
			return
		}
		taken, err := a.giveStdin(r.Context(), now, r.URL.RawQuery, int64(offset), data)
		code := apierror.CodeOf(err)
		passing := code == "" || code == apierror.Unavailable || code == apierror.NoSuch
		switch late := time.Since(began) > stdinTry; {
		case err == nil:
			nodeapi.WriteJSON(w, taken)
			return
		case errors.Is(err, context.DeadlineExceeded), late && passing:
			nodeapi.WriteJSON(w, control.StdinTaken{Offset: int64(offset)}) // nothing yet: the client asks again
			return
		case late, code == apierror.Malformed: // a pod that is ending fails in any way, and its successor takes the bytes
			apierror.Write(w, err)
			return
		}
		wait.Sleep(r.Context(), nodeapi.RetryPause)
	}
}

// reader returns the pod with the rank that reads the standard input, and its node, ""
// while the pod waits for a node.
func reader(j *scheduler.Job) (job.NodeID, job.PodID) {
	for _, p := range j.Pods {
		if slices.Contains(p.Ranks, j.Spec.StdinRank) {
			return p.Node, job.PodID{Job: j.ID, Pod: p.Index}
		}
	}
	return "", job.PodID{}
}

// giveStdin makes one try. If the pod is not there yet, or refuses the bytes because it
// needs earlier ones first, the answer gives the offset at which to continue.
func (a *API) giveStdin(ctx context.Context, j *scheduler.Job, query string, offset int64, data []byte) (control.StdinTaken, error) {
	ctx, cancel := context.WithTimeout(ctx, stdinTry)
	defer cancel()
	node, pod := reader(j)
	end := offset + int64(len(data))
	out := podapi.StdinTaken{Offset: end, Safe: end} // default for a supervisor that does not report it
	err := a.cfg.Peers.SendRaw(ctx, node, nodeapi.PodPath(pod, podapi.PathStdin)+"?"+query, data, &out)
	if apierror.CodeOf(err) == apierror.Stale { // the pod expects another offset
		var st podapi.Status
		if err := a.cfg.Peers.Call(ctx, node, http.MethodGet, nodeapi.PodPath(pod, podapi.PathStatus), nil, &st); err != nil {
			return control.StdinTaken{}, err
		}
		if st.State == "building" { // another pod than the one that refused: it knows nothing yet
			return control.StdinTaken{}, apierror.New(apierror.Unavailable, "the rank that reads the standard input is not restored yet")
		}
		return control.StdinTaken{Offset: st.StdinOffset}, nil
	}
	return control.StdinTaken(out), err
}
