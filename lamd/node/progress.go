package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/meter"
	"github.com/lampause/lampause/internal/podapi"
)

// readingsMax bounds the answer to a renewal, in bytes: the job's owner controls the supervisor.
const readingsMax = 2 << 10

// renew gives a supervisor its lease, and keeps the progress with which it answers.
func (p *localPod) renew(ctx context.Context, l podapi.Lease) error {
	order, err := json.Marshal(l)
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	answer, err := apierror.Do(ctx, p.client, http.MethodPost, "http://pod"+podapi.PathLease, bytes.NewReader(order))
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	defer answer.Close()
	text, err := io.ReadAll(io.LimitReader(answer, readingsMax))
	if err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	var all []meter.Reading
	if json.Unmarshal(text, &all) != nil { // the answer is empty while there is nothing to tell
		all = nil
	}
	all = slices.DeleteFunc(all, func(r meter.Reading) bool { return !r.Valid() })
	for i := range all {
		all[i].Job, all[i].Pod = p.id.Job, p.id.Pod
	}
	p.readings.Store(&all)
	return nil
}

// readingsOf returns the progress of the daemon and of its pods.
func readingsOf(daemon *meter.Board, pods []*localPod) []meter.Reading {
	all := daemon.Readings()
	for _, p := range pods {
		if own := p.readings.Load(); own != nil {
			all = append(all, *own...)
		}
	}
	return all
}
