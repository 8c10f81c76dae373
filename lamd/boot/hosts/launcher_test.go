package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestAgentAtAPathWithSpaces(t *testing.T) {
	exe := filepath.Join(t.TempDir(), "Jo's tools $1 (new)")
	script := fmt.Sprintf(`#!/bin/sh
read request; echo "{\"lam\":%d,\"out\":\"$*\"}"`, Protocol)
	if err := os.WriteFile(exe, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	for like, launcher := range map[string][]string{"ssh": {"sh", "-c", `exec sh -c "$*"`, "ssh"}, "srun": {"env"}} {
		var h host
		if err := h.startAgent(t.Context(), launcher, exe, Shipped); err != nil {
			t.Fatalf("%s: %v", like, err)
		}
		var args string
		if err := h.s.ask(t.Context(), doLook, nil, &args); err != nil || args != "agent "+Shipped {
			t.Errorf("%s: %q, %v", like, args, err)
		}
		h.s.close()
	}
}
