package kernel

import (
	"errors"
	"testing"
)

// A probe that is wrong would put every machine on the fallback, unnoticed.
func TestProbesFindWhatTheVersionHas(t *testing.T) {
	t.Setenv(WithoutEnv, "")
	for _, row := range Features() {
		err := row.Name.Check()
		configurable := row.Name == QuotactlFD
		if err != nil && !configurable && !Older(Release(), row.Since) {
			t.Errorf("%s: %v", row.Name, err)
		}
		t.Log(row.Name, err)
	}
}

func TestEachFeatureCanBeSwitchedOff(t *testing.T) {
	for _, row := range Features() {
		t.Setenv(WithoutEnv, string(row.Name))
		if err := row.Name.Check(); !errors.Is(err, ErrNotSupported) {
			t.Errorf("%s: Check() = %v", row.Name, err)
		}
		if err := CanCheckpoint(); (err != nil) != (row.Purpose == ForCheckpoints) {
			t.Errorf("%s: CanCheckpoint() = %v", row.Name, err)
		}
	}
}

func TestPresets(t *testing.T) {
	for _, c := range []struct {
		without string
		off, on Feature
	}{
		{"rhel8", Pidfd, CloseRangeCloexec},
		{"rhel9", WaitKillable, DontneedLocked},
		{"rhel9,clone3", CloneSetTID, SeccompNotify},
		{"ubuntu22.04", DontneedLocked, SocketBufLock},
		{"debian11", CloseRangeCloexec, CloseRange},
	} {
		t.Setenv(WithoutEnv, c.without)
		if !c.off.Disabled() || c.on.Disabled() {
			t.Errorf("%s: want %s off and %s on", c.without, c.off, c.on)
		}
	}
}
