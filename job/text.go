package job

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Arguments, variables and directories are bytes to Linux, but encoding/json silently replaces invalid UTF-8.
// Such strings are therefore sent as the prefix binary followed by base64. The prefix is a zero byte, with
// which no argument of a program can begin (execve(2)).
const binary = "\x00"

func toText(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return binary + base64.StdEncoding.EncodeToString([]byte(s))
}

func fromText(s string) (string, error) {
	code, ok := strings.CutPrefix(s, binary)
	if !ok {
		return s, nil
	}
	b, err := base64.StdEncoding.DecodeString(code)
	if err != nil {
		return "", fmt.Errorf("bytes in base64: %w", err)
	}
	return string(b), nil
}

func toTexts(list []string) []string {
	if !slices.ContainsFunc(list, func(s string) bool { return !utf8.ValidString(s) }) {
		return list
	}
	out := make([]string, len(list))
	for i, s := range list {
		out[i] = toText(s)
	}
	return out
}

// decode undoes toText in the name, the directory and the lists of a program.
func decode(arg0, dir *string, lists ...[]string) (err error) {
	if *arg0, err = fromText(*arg0); err != nil {
		return err
	}
	if *dir, err = fromText(*dir); err != nil {
		return err
	}
	for _, l := range lists {
		for i := range l {
			if l[i], err = fromText(l[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// MarshalJSON implements json.Marshaler.
func (p Program) MarshalJSON() ([]byte, error) {
	type plain Program
	p.Argv, p.Arg0, p.Env, p.Dir = toTexts(p.Argv), toText(p.Arg0), toTexts(p.Env), toText(p.Dir)
	return json.Marshal(plain(p))
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *Program) UnmarshalJSON(b []byte) error {
	type plain Program
	if err := json.Unmarshal(b, (*plain)(p)); err != nil {
		return err
	}
	return decode(&p.Arg0, &p.Dir, p.Argv, p.Env)
}

// MarshalJSON implements json.Marshaler.
func (s Spec) MarshalJSON() ([]byte, error) {
	type plain Spec
	s.Argv, s.Arg0, s.Env, s.Dir, s.FilesDirs = toTexts(s.Argv), toText(s.Arg0), toTexts(s.Env), toText(s.Dir), toTexts(s.FilesDirs)
	s.FilesExempt = toTexts(s.FilesExempt)
	return json.Marshal(plain(s))
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Spec) UnmarshalJSON(b []byte) error {
	type plain Spec
	if err := json.Unmarshal(b, (*plain)(s)); err != nil {
		return err
	}
	return decode(&s.Arg0, &s.Dir, s.Argv, s.Env, s.FilesDirs, s.FilesExempt)
}
