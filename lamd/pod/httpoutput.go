package pod

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/lamd/pod/stdio"
)

// jsonLines begins an answer of JSON lines.
func jsonLines(w http.ResponseWriter) (*json.Encoder, func() error) {
	w.Header().Set("Content-Type", "application/jsonl")
	w.WriteHeader(http.StatusOK)
	c := http.NewResponseController(w)
	_ = c.Flush() // the client sees that the stream began
	return json.NewEncoder(w), c.Flush
}

// getOutput streams output, see stdio.Streams.Reader.
func (s *supervisor) getOutput(w http.ResponseWriter, r *http.Request) {
	reader, err := s.stdio.Reader(r.URL.Query())
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return
	}
	enc, flush := jsonLines(w)
	err = reader.Copy(r.Context(), func(frames []job.Output) error {
		for _, f := range frames {
			if err := enc.Encode(f); err != nil {
				return err
			}
		}
		return flush()
	}, s.procs.AllEnded)
	if err != nil {
		s.log.Error().Err(err).Msg("output stream cut")
	}
}

// postOutputAck takes a reader's acknowledgements.
func (s *supervisor) postOutputAck(w http.ResponseWriter, r *http.Request) {
	var acks []control.OutputAck
	if !decode(w, r, &acks) {
		return
	}
	for _, a := range acks {
		s.stdio.Acknowledge(a.Rank, a.FD, a.Offset, a.Gen)
	}
	answerJSON(w, struct{}{})
}

// watchBacklog reports ranks that wait for a reader of their output, until ctx ends.
func (s *supervisor) watchBacklog(ctx context.Context) error {
	b := stdio.Backlog{Blocked: func(blocked bool) {
		kind := record.Unblocked
		if blocked {
			kind = record.Blocked
		}
		s.events.Add(podapi.Event{Kind: kind})
	}}
	if s.spec.Spec.Output == job.OutputCommitted {
		b.Checkpoint = s.askCheckpoint
	}
	return s.stdio.WatchBacklog(ctx, b)
}
