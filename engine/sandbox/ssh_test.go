package sandbox

import (
	"slices"
	"testing"
)

func TestSSHIncludes(t *testing.T) {
	const config = "Include /a/*.conf b # c\n" +
		"# Include commented\nIncluded no\nHostName include\n" +
		"Match final all\n\tinclude = \"with space\"  '~/quoted'\r\n" +
		"INCLUDE=[!x]/%h.${SITE}\n"
	want := []string{"/a/*.conf", "b", "with space", "~/quoted", "[^x]/*.*"}
	if got := sshIncludes(config); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
