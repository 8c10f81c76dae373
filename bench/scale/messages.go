package scale

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
)

// messages measures what JSON over HTTP costs, as daemons speak it. Local clusters do not show that:
// their messages are small, and vanish in the work of the pods. So requests of two sizes go over
// the loopback link, and the processor time of both ends is counted.
func (m *Measured) messages(ctx context.Context) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var in json.RawMessage // as the relay has it
		_ = json.NewDecoder(r.Body).Decode(&in)
	})}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer func() { _ = server.Close() }()
	serving.Go(func() { _ = server.Serve(l) }) // the client notices when it ends early
	client := &http.Client{Transport: &http.Transport{}, Timeout: 10 * time.Second}
	defer client.CloseIdleConnections()
	const requests = 200
	var sizes, micros []float64
	for _, pods := range []int{1, 4096} {
		body, _ := json.Marshal(make([]job.PodAddress, pods))
		begun := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)
		for range requests {
			if err := post(ctx, client, "http://"+l.Addr().String(), body); err != nil {
				return err
			}
		}
		took := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID) - begun
		sizes, micros = append(sizes, float64(len(body))), append(micros, 1000*millis(took)/requests)
	}
	line := bench.Fit(sizes, micros)
	m.MessageUS, m.ByteNS = max(line.Intercept, 0)/4, 1000*line.Slope/2 // two messages with two ends each; one has the bytes
	return nil
}

func post(ctx context.Context, client *http.Client, url string, in json.RawMessage) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
	return resp.Body.Close()
}
