package apierror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// maxBody bounds how much of an error response is read, in bytes.
const maxBody = 64 << 10

// Of returns the first Error in err's chain, or else err as an Error with the code Internal or NoSpace.
func Of(err error) *Error {
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	if FullDisk(err) {
		return New(NoSpace, "%w", err)
	}
	return New(Internal, "%w", err)
}

// Status returns the HTTP status that goes with the code.
func (c Code) Status() int { return c.class().status }

// Write answers a request with Of(err).
func Write(w http.ResponseWriter, err error) {
	e := *Of(err)
	e.Text, e.Exit = e.Error(), e.ExitCode()
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(e.Code.Status())
	_ = json.NewEncoder(w).Encode(e) // the client may be gone
}

// Do sends a request with a JSON body, or none, and returns the body of the answer. The caller closes it.
//
// Expected errors: *Error for a status that is not 2xx; those of the transport.
func Do(ctx context.Context, c *http.Client, method, url string, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode/100 != 2 {
		defer resp.Body.Close()
		return nil, Read(resp)
	}
	return resp.Body, nil
}

// Read makes an Error of an answer whose status is not 2xx. The caller closes
// the body.
func Read(resp *http.Response) *Error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	e := &Error{}
	switch {
	case err != nil:
		e.Text = fmt.Sprintf("%s, then: %v", resp.Status, err)
	case json.Unmarshal(text, e) != nil || e.Text == "":
		*e = Error{Text: fmt.Sprintf("%s: %.200s", resp.Status, bytes.TrimSpace(text))}
	}
	if e.Code == "" {
		e.Code = FromStatus(resp.StatusCode)
	}
	e.Exit = e.ExitCode()
	return e
}

// FromStatus returns the code for an answer that has none, such as one from net/http.
func FromStatus(status int) Code {
	if status == http.StatusBadGateway { // of a proxy
		return Unavailable
	}
	for _, c := range codes() {
		if c.Status() == status {
			return c
		}
	}
	return Internal
}
