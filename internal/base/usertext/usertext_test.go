package usertext

import (
	"os/exec"
	"strings"
	"testing"
)

func TestReadAsSaved(t *testing.T) {
	for _, saved := range []string{
		"a\nä\n", "a\r\nä\r\n", "a\rä\r", "a\r\r\nä\n\x1a", "\ufeffa\n\ufeffä\n",
		"\xff\xfea\x00\r\x00\n\x00\xe4\x00\n\x00", "\xfe\xff\x00a\x00\n\x00\xe4\x00\n",
	} {
		if got, err := Read(strings.NewReader(saved), MiB); err != nil || got != "a\nä\n" {
			t.Errorf("%q: %q, %v", saved, got, err)
		}
	}
	if got, err := Read(strings.NewReader("\ufeffcaf\xe9"), MiB); err != nil || got != "caf\xe9" {
		t.Errorf("Latin-1: %q, %v", got, err)
	}
}

func TestReadRefuses(t *testing.T) {
	if _, err := ReadFile("/dev/zero", MiB); err == nil || !strings.Contains(err.Error(), "/dev/zero: larger than the limit of 1 MiB") {
		t.Errorf("an endless file: %v", err)
	}
	if _, err := Read(strings.NewReader("a\nb\x00"), MiB); err == nil || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("a binary file: %v", err)
	}
}

func TestPrintable(t *testing.T) {
	for text, want := range map[string]string{
		`größe "日本" a\b`:    `größe "日本" a\b`,
		"x\x1b[31m\ny\tz":   `x\x1b[31m\ny\tz`,
		"\xff\u009b\u202e.": `\xff\u009b\u202e.`,
	} {
		if got := Printable(text); got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

func TestShellWord(t *testing.T) {
	for _, word := range []string{"", "/opt/lam-1.0/lamd", "my tools", "it's", "$HOME;*`x`", "~", "a\n"} {
		out, err := exec.CommandContext(t.Context(), "sh", "-c", "printf '<%s>' "+ShellWord(word)).Output()
		if err != nil || string(out) != "<"+word+">" {
			t.Errorf("%q: %q, %v", word, out, err)
		}
	}
}
