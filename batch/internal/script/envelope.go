package script

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/usertext"
)

// Settings is what lam sbatch tells the job, which may not inherit its environment.
type Settings struct {
	Flags     []string // of lam
	Variables []string // NAME=VALUE, for lam itself
	Signal    string   // sbatch's --signal, unless only the script has it
	Path      string   // of the user's script, if it was a file
	Submitted string   // of the copy that sbatch has read
	Resumes   string   // the ledger that the job has to find

	// For Request. Releases up to c984175b sealed none of them.
	Dir     string   // where sbatch was called
	Options []string // of sbatch
	Env     []string // of sbatch; in a submitted script only SBATCH_*

	// For Request.Edited. Releases up to 2683f688 sealed neither.
	Source string // the file that Slurm has read, if there is no Path
	Digest string // of the script as the user has submitted it

	// These are not stored under Slurm.
	System    system.Kind
	Arguments []string // of the script, which SubmitCall.Line does not pass on
	Shell     string   // as in system.SubmitCall
	Index     string   // as system.Submission.Task
}

// Kind returns the batch system of the job.
func (s *Settings) Kind() system.Kind { return cmp.Or(s.System, system.KindSlurm) }

func (s *Settings) values() url.Values {
	v := url.Values{
		"flag": s.Flags, "variable": s.Variables, "signal": {s.Signal}, "path": {s.Path}, "submitted": {s.Submitted},
		"resumes": {s.Resumes}, "dir": {s.Dir}, "option": s.Options, "env": s.Env, "source": {s.Source}, "digest": {s.Digest},
	}
	if s.Kind() != system.KindSlurm {
		v["system"], v["argument"], v["shell"], v["index"] = []string{string(s.System)}, s.Arguments, []string{s.Shell}, []string{s.Index}
	}
	return v
}

func settingsOf(v url.Values) Settings {
	return Settings{
		Flags: v["flag"], Variables: v["variable"], Signal: v.Get("signal"), Path: v.Get("path"), Submitted: v.Get("submitted"),
		Resumes: v.Get("resumes"), Dir: v.Get("dir"), Options: v["option"], Env: v["env"], Source: v.Get("source"), Digest: v.Get("digest"),
		System: system.Kind(v.Get("system")), Arguments: v["argument"], Shell: v.Get("shell"), Index: v.Get("index"),
	}
}

// trailer begins the last line of a submitted script.
const trailer = "\n# lam sbatch: "

// seal replaces the first line of a script by head, and appends that line and the settings as a comment. Under Slurm
// all other lines keep their numbers, which sbatch's messages refer to. A first line that may be a directive stays.
func seal(text, head string, s Settings) string {
	v := s.values()
	if !strings.HasPrefix(text, "#!") && !strings.HasPrefix(text, ":") {
		text, v["inserted"] = "\n"+text, []string{"1"}
	}
	if more := strings.Count(head, "\n"); more > 0 {
		v.Set("more", strconv.Itoa(more))
	}
	first, _, _ := strings.Cut(text, "\n")
	v.Set("first", first)
	return head + text[len(first):] + trailer + v.Encode() + "\n"
}

// unseal reverses seal, and returns any other script as it is. A site's submit filter may have added lines.
func unseal(text string) (_ string, _ Settings, sealed bool) {
	at := strings.LastIndex(text, trailer)
	if at < 0 {
		return text, Settings{}, false
	}
	line, added, _ := strings.Cut(text[at+len(trailer):], "\n")
	v, err := url.ParseQuery(line)
	if err != nil || !v.Has("first") {
		return text, Settings{}, false
	}
	more, _ := strconv.Atoi(v.Get("more")) // 0 if the head is one line
	lines := strings.Split(text[:at], "\n")
	lines = append([]string{v.Get("first")}, lines[min(1+max(more, 0), len(lines)):]...)
	if v.Has("inserted") {
		lines = lines[1:]
	}
	return strings.Join(lines, "\n") + added, settingsOf(v), true
}

// maxFirstLine is how much of a #! line the kernel reads. Source: execve(2).
const maxFirstLine = 255

// firstLineFor returns a #! line that runs a command of the lam at exe.
func firstLineFor(exe, command string) (string, error) {
	line := "#!" + exe + " " + command
	if strings.ContainsAny(exe, " \t") {
		line = "#!/usr/bin/env -S " + usertext.ShellWord(exe) + " " + command
	}
	if len(line) > maxFirstLine || strings.Contains(line, "\n") {
		return "", fmt.Errorf("the path %q does not fit into a #! line: install lam under a shorter one", exe)
	}
	return line, nil
}
