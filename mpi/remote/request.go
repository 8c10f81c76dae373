package remote

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
)

// Request is a command for a host of the job.
type Request struct {
	Host    string
	Command string // for its shell
	NoInput bool   // -n: the command's standard input is empty

	user, port string
	background bool // -f
	subsystem  bool // -s
	tunnel     bool // it forwards ports, or goes through another machine
}

// valued are the options of ssh(1) and rsh(1) that take a value.
const valued = "BbcDEeFIiJLlmOoPpQRSWw"

// ParseArgs reads the arguments of ssh(1) and rsh(1). Options that matter between
// machines only, such as keys, have no meaning here and are ignored.
//
// Expected errors: one that says what is missing, or what only a real ssh can do.
func ParseArgs(args []string) (r Request, err error) {
	ended := false
	for len(args) > 0 {
		if word := args[0]; !ended && word == "--" {
			ended, args = true, args[1:]
		} else if !ended && len(word) > 1 && word[0] == '-' {
			if args, err = r.readOptions(word[1:], args[1:]); err != nil {
				return r, err
			}
		} else if r.Host == "" { // more options may follow it
			r.setDestination(word)
			args = args[1:]
		} else {
			break
		}
	}
	switch r.Command = strings.Join(args, " "); {
	case r.Host == "":
		err = errors.New("no host given: ssh HOST COMMAND")
	case r.subsystem:
		r.Command, err = subsystem(r.Command)
	case r.Command == "": // the commands are in the input
		r.Command = "exec " + usertext.ShellWord(shell()) + " -l"
	}
	return r, err
}

// readOptions reads the letters of one word, and returns the words that are left.
func (r *Request) readOptions(letters string, rest []string) ([]string, error) {
	for i, c := range letters {
		if strings.ContainsRune("GNOQVW", c) {
			return nil, fmt.Errorf("-%c: between the hosts of a job, ssh only runs commands", c)
		}
		r.NoInput = r.NoInput || c == 'n'
		r.background = r.background || c == 'f'
		r.subsystem = r.subsystem || c == 's'
		if !strings.ContainsRune(valued, c) {
			continue
		}
		name, value := string(c), letters[i+1:]
		if value == "" && len(rest) > 0 { // "-p 22", and not "-p22"
			value, rest = rest[0], rest[1:]
		}
		if f := strings.Fields(strings.Replace(value, "=", " ", 1)); c == 'o' && len(f) > 1 {
			name, value = strings.ToLower(f[0]), f[1]
		}
		switch name {
		case "l", "user":
			r.user = value
		case "p", "port":
			r.port = value
		case "D", "L", "R", "J", "dynamicforward", "localforward", "remoteforward", "proxyjump", "proxycommand":
			r.tunnel = r.tunnel || value != "none"
		}
		break
	}
	return rest, nil
}

// setDestination reads [USER@]HOST or ssh://[USER@]HOST[:PORT].
func (r *Request) setDestination(word string) {
	if u, err := url.Parse(word); err == nil && u.Scheme == "ssh" {
		r.user, r.Host, r.port = cmp.Or(r.user, u.User.Username()), u.Hostname(), cmp.Or(r.port, u.Port())
	} else if at := strings.LastIndexByte(word, '@'); at >= 0 {
		r.user, r.Host = cmp.Or(r.user, word[:at]), word[at+1:]
	} else {
		r.Host = word
	}
}

// subsystem returns the command for ssh -s, by which scp and sftp ask for their server.
func subsystem(name string) (string, error) {
	if name != "sftp" {
		return "", fmt.Errorf("the hosts of a job have no subsystem %q", name)
	}
	for _, dir := range []string{"/usr/libexec/openssh/", "/usr/lib/openssh/", "/usr/libexec/ssh/", "/usr/lib/ssh/", "/usr/libexec/", ""} {
		if path, err := exec.LookPath(dir + "sftp-server"); err == nil {
			return "exec " + usertext.ShellWord(path), nil
		}
	}
	return "", errors.New("OpenSSH's sftp-server is not installed on this node: copy with scp -O, rsync or sbcast")
}
