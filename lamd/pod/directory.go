package pod

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/fabric"
	"github.com/lampause/lampause/lamd/pod/hostnet"
	"github.com/lampause/lampause/lamd/pod/internal/directory"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// directoryPod is what the directory for --fabric ofi knows of its pod.
type directoryPod struct {
	spec *podapi.PodSpec
	uid  int
	net  *hostnet.Network
	lamd *http.Client // by which it reaches the directories of other pods
}

func (p directoryPod) newDirectory(cfg fabric.Config, log zerolog.Logger) *directory.Directory {
	return directory.New(directory.Config{
		Self: p.spec.Placement.Pod, Node: p.spec.Node, Book: p.net.Book, Site: p.describeSite, Ask: p.askPod,
		Incarnation: cfg.Incarnation, Warn: cfg.Warn, Log: log,
	})
}

func (p directoryPod) describeSite() fabriccheck.Site {
	return fabriccheck.Site{Link: p.net.Interface(), Job: fmt.Sprint(p.uid, p.spec.Job, p.spec.Spec.Dir), OneNode: len(p.spec.Layout) == 1}
}

func (p directoryPod) askPod(ctx context.Context, pod job.PodAddress, question json.RawMessage) (json.RawMessage, error) {
	body, err := json.Marshal(podapi.FabricRequest{Job: p.spec.Job, From: p.spec.Placement.Pod, To: pod.Pod, Host: pod.Host, Question: question})
	if err != nil {
		return nil, err
	}
	answer, err := apierror.Do(ctx, p.lamd, http.MethodPost, "http://lamd"+podapi.PathFabric, bytes.NewReader(body))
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
