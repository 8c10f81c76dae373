package mpi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

// barrierPoll bounds one wait for a barrier; the pod then asks again, so that a
// restarted lamd or a new leader hears of it soon.
const barrierPoll = 10 * time.Second

// maxBarrierReply bounds an answer, in bytes.
const maxBarrierReply = 1 << 30

// others are the other pods of the job, reached through the node's lamd.
type others struct {
	client *http.Client
	header func() podapi.Header
	pod    job.PodIndex

	// resumed is the header at the server's last resume, whose incarnation is that of the server's state. During a
	// recovery the leader therefore refuses the open barriers, whose puts the rollback is about to discard.
	resumed atomic.Pointer[podapi.Header]
}

// adoptIncarnation records that the server's state belongs to the newest incarnation.
func (f *others) adoptIncarnation() {
	if f.header == nil { // released versions need none until a barrier is posted
		return
	}
	h := f.header()
	f.resumed.Store(&h)
}

// message converts a barrier to its podapi form.
func (f *others) message(x pmi.Barrier) podapi.Barrier {
	h := f.header()
	h.Incarnation = f.resumed.Load().Incarnation
	return podapi.Barrier{Header: h, Pod: f.pod, Seq: x.Seq, Puts: x.Puts, Early: x.Early, Ask: x.Ask, Again: x.Again}
}

// Meet implements pmi.Others by a long poll.
func (f *others) Meet(ctx context.Context, x pmi.Barrier) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, barrierPoll)
	defer cancel()
	b, err := json.Marshal(f.message(x))
	if err != nil {
		return nil, fmt.Errorf("barrier %d: %w", x.Seq, err)
	}
	answer, err := apierror.Do(ctx, f.client, http.MethodPost, "http://lamd"+podapi.PathBarrier, bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("barrier %d: %w", x.Seq, err)
	}
	defer answer.Close()
	var reply podapi.BarrierReply
	if err := json.NewDecoder(io.LimitReader(answer, maxBarrierReply)).Decode(&reply); err != nil {
		return nil, fmt.Errorf("barrier %d: %w", x.Seq, err)
	}
	if reply.Seq != x.Seq {
		return nil, fmt.Errorf("barrier %d: answer is for barrier %d", x.Seq, reply.Seq)
	}
	return reply.Puts, nil
}
