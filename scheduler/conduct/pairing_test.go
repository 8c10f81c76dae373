package conduct

import (
	"encoding/json"
	"math"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
)

func TestWhoPairsConnections(t *testing.T) {
	for name, c := range map[string]struct {
		older bool   // pod 1 cannot pair
		sum   uint64 // of pod 1; that of pod 0 is 1
		pair  *Done  // the answer of pod 1 to the op pair, if it is asked
	}{
		"sums cancel":   {sum: math.MaxUint64},
		"sums differ":   {sum: 1, pair: &Done{}},
		"a pod refuses": {sum: 1, pair: &Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "no peer"}}},
		"an older pod":  {older: true},
	} {
		t.Run(name, func(t *testing.T) {
			s, byLeader := newStepped(t, 1, nil), false
			s.l.cfg.Pair = func(m map[job.PodIndex]json.RawMessage) (map[job.PodIndex]json.RawMessage, error) {
				byLeader = true
				return m, nil
			}
			s.checkpoint()
			s.answer(Done{Reply: &podapi.PhaseReply{Pairs: !c.older}}, "freeze 1")
			s.answer(Done{Reply: &podapi.PhaseReply{Pairs: true}}, "freeze 0")
			s.answer(Done{}, bothOps[podapi.OpCaptureSend]...)
			if call, ok := s.find("capture-recv 0").(Call); !ok || call.Request.Pairs == c.older {
				t.Errorf("%+v", call)
			}
			s.answer(Done{Reply: &podapi.PhaseReply{Sum: 1}}, "capture-recv 0")
			s.answer(Done{Reply: &podapi.PhaseReply{Sum: c.sum}}, "capture-recv 1")
			if byLeader != c.older {
				t.Errorf("the leader pairs: %v", byLeader)
			}
			if c.pair != nil {
				s.answer(Done{}, "pair 0")
				s.answer(*c.pair, "pair 1")
			}
			if c.pair == nil || c.pair.Failure == nil {
				s.answer(Done{}, bothOps[podapi.OpResume]...)
			} else if got := s.epochsSaid(); !strings.HasSuffix(got, "no peer") || len(s.answers()) > 0 {
				t.Errorf("want an abandon and another try: %s, %+v", got, s.answers())
			}
		})
	}
}
