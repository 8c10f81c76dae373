package pod

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/process/socket"
)

func TestPodAsksItsPeer(t *testing.T) {
	mine := socket.Mark{Flow: socket.Flow{Local: "10.0.0.1:1", Remote: "10.0.0.2:2"}, State: 1, WriteSeq: 9}
	theirs := []socket.Mark{{Flow: socket.Flow{Local: mine.Remote, Remote: mine.Local}, State: 1, RcvNxt: 6}}
	for name, c := range map[string]struct {
		theirs  []socket.Mark
		attempt uint64 // of the peer
		ip      string // likewise
		lost    int32  // requests
		refusal string
	}{
		"bytes in flight":      {theirs: theirs, ip: "10.0.0.2"},
		"address not in book":  {theirs: theirs, ip: "10.0.0.3"},
		"a request is lost":    {theirs: theirs, ip: "10.0.0.2", lost: 1},
		"peer without an end":  {ip: "10.0.0.2", refusal: "the other end is in no process"},
		"peer in another step": {theirs: theirs, ip: "10.0.0.2", attempt: 1, refusal: "with n2: its ranks are not frozen"},
	} {
		t.Run(name, func(t *testing.T) {
			address := filepath.Join(lamdtest.Dir(t), "lamd")
			l, listenErr := net.Listen("unix", address)
			a, aErr := socket.NewPairing([]socket.Mark{mine})
			b, bErr := socket.NewPairing(c.theirs)
			if err := errors.Join(listenErr, aErr, bErr); err != nil {
				t.Fatal(err)
			}
			pod, peer := &pairer{lamd: podapi.Client(address)}, &pairer{}
			pod.current.Store(&pairAttempt{a, podapi.Header{}})
			peer.current.Store(&pairAttempt{b, podapi.Header{Attempt: c.attempt}})
			var requests atomic.Int32
			lamd := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if requests.Add(1) <= c.lost {
					apierror.Write(w, apierror.New(apierror.Unavailable, "lost"))
					return
				}
				peer.postPair(w, r)
			}))
			_ = lamd.Listener.Close()
			lamd.Listener = l
			lamd.Start()
			defer lamd.Close()
			err := pod.pairAll(t.Context(), podapi.Header{}, []job.PodAddress{{Pod: 1, IP: netip.MustParseAddr(c.ip), Hostname: "n2"}})
			if c.refusal == "" && (err != nil || !slices.Equal(a.Peers(), theirs)) {
				t.Errorf("peers %+v, %v", a.Peers(), err)
			}
			if c.refusal != "" && (!errors.Is(err, podapi.ErrRetry) || !strings.Contains(err.Error(), c.refusal)) {
				t.Errorf("got %v, want a refusal with %q", err, c.refusal)
			}
		})
	}
}
