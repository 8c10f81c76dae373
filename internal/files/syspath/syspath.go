// Package syspath tells the files of the operating system from those of users.
package syspath

import (
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// OfMachine reports whether a file describes the machine or its kernel, so that it differs between nodes and
// over time without harm.
func OfMachine(path string) bool {
	return job.Within(path, []string{"/proc", "/sys", "/dev", "/etc", "/run/nscd", "/run/systemd", "/var/cache", "/var/db", "/var/lib/nscd", "/var/lib/sss", "/var/log"})
}

// OfNameService reports whether a socket or cache belongs to a service that looks up users, groups or hosts.
// Their clients connect again when they find a connection closed.
func OfNameService(path string) bool {
	ofSSSD := strings.HasSuffix(path, "/sss/pipes/nss") // wherever it is installed
	return ofSSSD || job.Within(strings.Replace(path, "/var/run/", "/run/", 1), []string{
		"/var/lib/sss", "/run/nscd", "/var/cache/nscd", "/var/db/nscd", "/var/lib/nscd", "/run/nslcd",
		"/run/samba/winbindd", "/run/systemd/userdb", "/run/systemd/resolve",
	})
}

// OfSystem reports whether a file is part of the operating system's packages.
func OfSystem(path string) bool {
	return job.Within(path, []string{"/usr", "/bin", "/sbin", "/lib", "/lib64"}) && !job.Within(path, []string{"/usr/local", "/usr/src"})
}

// Replaceable reports whether this user can write to a file, or put another in its place.
func Replaceable(path string) bool {
	return unix.Access(path, unix.W_OK) == nil || unix.Access(filepath.Dir(path), unix.W_OK) == nil
}
