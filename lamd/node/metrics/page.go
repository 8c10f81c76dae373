package metrics

import (
	"bytes"
	"net/http"
)

// page is an answer that is complete before any of it is sent. So a slow reader, or one
// that disconnects midway, does not count as a failure of the metrics.
type page struct {
	http.ResponseWriter // has the header

	status int
	body   bytes.Buffer
}

// WriteHeader implements http.ResponseWriter.
func (p *page) WriteHeader(status int) {
	if p.status == 0 {
		p.status = status
	}
}

// Write implements http.ResponseWriter. It does not fail.
func (p *page) Write(b []byte) (int, error) {
	p.WriteHeader(http.StatusOK)
	return p.body.Write(b)
}

// send sends the page. It does not matter whether the client is still reading.
func (p *page) send() {
	if p.status != 0 {
		p.ResponseWriter.WriteHeader(p.status)
	}
	_, _ = p.ResponseWriter.Write(p.body.Bytes())
}
