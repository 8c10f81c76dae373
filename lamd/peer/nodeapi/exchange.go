package nodeapi

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
)

// Exchange is what the pods of a job have put at a PMI barrier. It grows with the job, so in a large one it
// reaches the nodes through the tree, before the leader answers their arrivals.
type Exchange struct {
	Name  string `json:"name"`  // unique in the cluster
	Reply []byte `json:"reply"` // a podapi.BarrierReply, compressed: the addresses of ranks differ in few bytes
}

// NewExchange returns the exchange that carries a reply.
func NewExchange(name string, r podapi.BarrierReply) (Exchange, error) {
	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.BestSpeed)
	if err == nil {
		err = errors.Join(json.NewEncoder(w).Encode(r), w.Close())
	}
	return Exchange{Name: name, Reply: packed.Bytes()}, err
}

// WriteReply writes the reply as JSON.
func (x *Exchange) WriteReply(w io.Writer) error {
	_, err := io.Copy(w, flate.NewReader(bytes.NewReader(x.Reply))) //nolint:gosec // it comes from the leader
	return err
}

// Timeout is how long the exchange may take to reach all nodes.
func (x *Exchange) Timeout() time.Duration {
	return ShortMax + time.Duration(len(x.Reply)>>20)*time.Second
}
