package scale

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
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
			if err := nodeapi.CallJSON(ctx, client, http.MethodPost, "http://"+l.Addr().String(), json.RawMessage(body), nil); err != nil {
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
