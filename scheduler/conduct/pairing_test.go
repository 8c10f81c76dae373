package conduct

import (
	"math"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
)

func TestPodsPairWhenSumsDiffer(t *testing.T) {
	for name, c := range map[string]struct {
		sum  uint64 // of pod 1; that of pod 0 is 1
		pair *Done  // the answer of pod 1 to the op pair, if it is asked
	}{
		"sums cancel":   {sum: math.MaxUint64},
		"sums differ":   {sum: 1, pair: &Done{}},
		"a pod refuses": {sum: 1, pair: &Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "no peer"}}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepped(t, 1, nil)
			s.checkpoint()
			s.answer(Done{}, bothOps[podapi.OpFreeze]...)
			s.answer(Done{}, bothOps[podapi.OpCaptureSend]...)
			s.answer(Done{Reply: &podapi.PhaseReply{Sum: 1}}, "capture-recv 0")
			s.answer(Done{Reply: &podapi.PhaseReply{Sum: c.sum}}, "capture-recv 1")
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
