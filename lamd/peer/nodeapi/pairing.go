package nodeapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// newPairingClient returns the client of PostPair. It keeps one connection to each node however long it is idle, as ranks
// would stand for the handshakes in every checkpoint.
func (p *Peers) newPairingClient() *http.Client {
	return &http.Client{
		Transport:     &http.Transport{DialContext: p.dialMember, MaxIdleConnsPerHost: 1, DisableCompression: true},
		CheckRedirect: p.Client.CheckRedirect,
	}
}

// dialMember connects to the node whose address is the host of a URL. A job's owner names that address, so it must be
// one of the cluster.
func (p *Peers) dialMember(ctx context.Context, _, host string) (net.Conn, error) {
	at, err := netip.ParseAddrPort(host)
	p.mu.Lock()
	members := slices.Collect(maps.Values(p.addr))
	p.mu.Unlock()
	if err != nil || !slices.Contains(members, at.Addr()) {
		return nil, ErrUnknownNode
	}
	return p.dialAddress(ctx, at.Addr(), "")
}

// PostPair sends a request to the pod that it names, and returns the JSON of a podapi.PairReply, which the caller closes.
//
// Expected errors: *apierror.Error.
func (p *Peers) PostPair(ctx context.Context, q podapi.PairRequest) (io.ReadCloser, error) {
	return p.postToPod(ctx, q.Host, PodPath(job.PodID{Job: q.Job, Pod: q.To}, podapi.PathPair), q)
}

// PostFabric does the same for a request to a pod's directory.
//
// Expected errors: *apierror.Error.
func (p *Peers) PostFabric(ctx context.Context, q podapi.FabricRequest) (io.ReadCloser, error) {
	return p.postToPod(ctx, q.Host, PodPath(job.PodID{Job: q.Job, Pod: q.To}, podapi.PathFabric), q)
}

func (p *Peers) postToPod(ctx context.Context, at netip.Addr, path string, q any) (io.ReadCloser, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	host := net.JoinHostPort(at.WithZone("").String(), fmt.Sprint(p.Port)) // a zone is any text
	url := "http://" + host + path
	answer, err := apierror.Do(ctx, p.pairing, http.MethodPost, url, bytes.NewReader(body))
	if err != nil && apierror.CodeOf(err) == "" {
		return nil, apierror.New(apierror.Unavailable, "%w", err)
	}
	return answer, err
}
