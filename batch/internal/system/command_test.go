package system

import (
	"context"
	"strings"
	"testing"
	"time"
)

func TestSilentCommandIsReportedAsLate(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := RunIn(ctx, "", nil, "sleep", "60"); err == nil || !strings.HasPrefix(err.Error(), "sleep 60: no answer in time") {
		t.Errorf("a command that hangs: %v", err)
	}
	if _, err := RunIn(t.Context(), "", nil, "sh", "-c", "kill -9 $$"); err == nil || strings.Contains(err.Error(), "in time") {
		t.Errorf("a command that was killed: %v", err)
	}
}
