package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/podapi"
)

var errProtocol = errors.New("supervisor speaks another protocol")

// checkProtocol refuses a supervisor that this daemon cannot drive.
//
// Expected errors: errProtocol; those of call.
func (p *localPod) checkProtocol(ctx context.Context, st podapi.Status) error {
	version := st.Version
	if version == 1 {
		// Release 2683f688 speaks version 2, and is the first whose leases have a progress. So it finds this lease
		// malformed, while earlier releases find it stale, as it is of no job. None of them acts on it.
		err := p.call(ctx, http.MethodPost, podapi.PathLease, map[string]string{"progress": ""}, nil)
		if code := apierror.CodeOf(err); code == apierror.Malformed {
			version = 2
		} else if err != nil && code == "" {
			return err
		}
	}
	if version < podapi.OldestVersion || version > podapi.Version {
		return fmt.Errorf("%w (version %d, this lamd has %d)", errProtocol, version, podapi.Version)
	}
	return nil
}

// checkProtocols keeps the daemon from starting above a pod that it cannot drive, as meet would end that pod. It asks
// only the pods of older releases, so no other can delay the start.
//
// Expected errors: errProtocol.
func checkProtocols(ctx context.Context, found []claimed) error {
	var g errgroup.Group
	for _, c := range found {
		if c.unnamed || !c.older {
			continue
		}
		g.Go(func() error {
			if err := c.pod.greet(ctx); errors.Is(err, errProtocol) {
				return fmt.Errorf("adopt pod %v: %w; it is left as it is: put back the lamd that started it, "+
					"and upgrade after `lam vacate` and `lam halt`", c.pod.id, err)
			}
			return nil // meet deals with a pod that does not answer
		})
	}
	return g.Wait()
}
