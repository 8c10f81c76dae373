package migrate

import "testing"

func TestDeprecatedFilePolicies(t *testing.T) {
	for policy, want := range map[FilePolicy]string{FilesTruncate: "truncate", FilesSeek: "seek", FilesVerify: "verify", FilesSave: "save"} {
		if cfg := (Config{Files: policy}); string(cfg.Files) != want {
			t.Errorf("policy %q, want %q", cfg.Files, want)
		}
	}
}
