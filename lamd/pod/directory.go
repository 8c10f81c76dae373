package pod

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/fabriccheck"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/rankenv"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/fabric"
	"github.com/lampause/lampause/lamd/pod/internal/directory"
)

// newDirectory returns the directory for --fabric ofi, which reaches those of other pods through the daemons.
func newDirectory(s *supervisor, cfg fabric.Config) *directory.Directory {
	lamd, self := podapi.Client(s.lamdSocket()), s.spec.Placement.Pod
	return directory.New(directory.Config{
		Self: self, Node: s.spec.Node, Book: s.link.Book, Incarnation: cfg.Incarnation, Warn: cfg.Warn, Log: s.log,
		Site: func() fabriccheck.Site {
			site := fabriccheck.Site{Link: rankenv.PodLink, Job: fmt.Sprint(s.owner.UID, s.spec.Job, s.spec.Spec.Dir), OneNode: len(s.spec.Layout) == 1}
			if s.onHost != nil {
				site.Link = s.onHost.Interface()
			}
			return site
		},
		Ask: func(ctx context.Context, pod job.PodAddress, question json.RawMessage) (json.RawMessage, error) {
			return askDirectory(ctx, lamd, podapi.FabricRequest{Job: s.spec.Job, From: self, To: pod.Pod, Host: pod.Host, Question: question})
		},
	})
}

func askDirectory(ctx context.Context, lamd *http.Client, q podapi.FabricRequest) (json.RawMessage, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	answer, err := apierror.Do(ctx, lamd, http.MethodPost, "http://lamd"+podapi.PathFabric, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer answer.Close() //nolint:errcheck // it is only read
	return io.ReadAll(answer)
}

// answerDirectory serves the directories of other pods.
func answerDirectory(d *directory.Directory) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q podapi.FabricRequest
		if !decode(w, r, &q) {
			return
		}
		answer, err := d.Answer(r.Context(), q.Question)
		if err != nil {
			apierror.Write(w, err)
			return
		}
		answerJSON(w, answer)
	}
}
