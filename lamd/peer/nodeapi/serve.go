package nodeapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
)

// WriteJSON answers with v. Errors are ignored, as the client may be gone.
func WriteJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the status line is out: too late for an error
}

// WriteLast is WriteJSON for a daemon that ends once it has answered: the client has
// the whole answer when it returns.
func WriteLast(w http.ResponseWriter, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		apierror.Write(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	_, _ = w.Write(b) // the client may be gone
	_ = http.NewResponseController(w).Flush()
}

// ReadJSON decodes the request's body into v.
//
// Expected errors: apierror.Malformed.
func ReadJSON(r *http.Request, v any) error {
	if err := json.NewDecoder(io.LimitReader(r.Body, MaxBody)).Decode(v); err != nil {
		return apierror.New(apierror.Malformed, "malformed request body: %w", err)
	}
	return nil
}

// Handle registers a JSON request with an empty answer.
func Handle[T any](mux *http.ServeMux, pattern string, do func(context.Context, T) error) {
	Answer(mux, pattern, func(ctx context.Context, in T) (struct{}, error) { return struct{}{}, do(ctx, in) })
}

// Answer registers a JSON request with a JSON answer.
func Answer[In, Out any](mux *http.ServeMux, pattern string, do func(context.Context, In) (Out, error)) {
	mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := ReadJSON(r, &in); err != nil {
			apierror.Write(w, err)
			return
		}
		out, err := do(r.Context(), in)
		if err != nil {
			apierror.Write(w, err)
			return
		}
		WriteJSON(w, out)
	})
}

// JSONLines prepares an answer of JSON lines.
func JSONLines(w http.ResponseWriter) (*json.Encoder, func()) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Time{}) // streams live as long as the job
	return json.NewEncoder(w), func() { _ = rc.Flush() }
}
