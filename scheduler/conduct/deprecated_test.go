package conduct

import (
	"testing"
	"time"
)

func TestDeprecatedRoundRetry(t *testing.T) {
	cfg := Config{RoundRetry: time.Second, RoundRetryMax: time.Minute}
	if got := cfg.withDefaults(); got.CkptRetry != time.Second || got.CkptRetryMax != time.Minute {
		t.Errorf("old fields: retry after %v to %v, want 1s to 1m", got.CkptRetry, got.CkptRetryMax)
	}
	cfg.CkptRetry, cfg.CkptRetryMax = time.Minute, time.Hour
	if got := cfg.withDefaults(); got.CkptRetry != time.Minute || got.CkptRetryMax != time.Hour {
		t.Errorf("old and new fields: retry after %v to %v, want 1m to 1h", got.CkptRetry, got.CkptRetryMax)
	}
}

func TestDeprecatedFailureKinds(t *testing.T) {
	for kind, want := range map[FailureKind]bool{Unreachable: true, RefusedNow: true, Refused: false, FailedForGood: false, NoIntactCopy: false} {
		if done := (Done{Failure: &Failure{Code: kind}}); done.Failure.Repeatable() != want {
			t.Errorf("%s: repeatable is not %v", kind, want)
		}
	}
}
