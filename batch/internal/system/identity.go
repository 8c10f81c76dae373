package system

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"
)

// Kind names a batch system.
type Kind string

// The kinds. KindOther cannot be asked about a job.
const (
	KindSlurm      Kind = "slurm"
	KindPBS        Kind = "pbs"
	KindGridEngine Kind = "gridengine"
	KindLSF        Kind = "lsf"
	KindOther      Kind = "other"
)

// Identity tells a job from others with its number. Empty fields are unknown.
type Identity struct {
	Kind    Kind   `json:"system"`
	Cluster string `json:"cluster,omitempty"` // Slurm's; in a federation, the one that accepted the job
	Server  string `json:"server,omitempty"`
	Number  string `json:"number,omitempty"` // as the server's commands take it
	// Submitted is the server's time of submission. Slurm and Grid Engine reset it at a requeue.
	Submitted string `json:"submitted,omitempty"`
	// Origin outlasts a requeue and a move of the server to another host: the server's directory, and under Slurm
	// the session that has submitted the job.
	Origin string `json:"origin,omitempty"`
}

// Differ reports whether two values are known, and not the same.
func Differ(a, b string) bool { return a != "" && b != "" && a != b }

// OtherServer reports whether the two jobs are known to have different servers.
func (id Identity) OtherServer(other Identity) bool { return Differ(id.Server, other.Server) }

// Is reports whether j is the job that has recorded an identity under j's name, and was last in the given run.
func (j *Job) Is(recorded Identity, run string) bool {
	switch own := j.Identity; {
	case own.OtherServer(recorded):
		return !j.First && own.Origin == recorded.Origin
	case run == "" || run == j.Run:
		return true
	case own.Kind == KindSlurm && Differ(own.Origin, recorded.Origin):
		return false
	case own.Submitted == "" || recorded.Submitted == "":
		return !j.First
	case own.Kind == KindSlurm || own.Kind == KindGridEngine:
		return !j.First || own.Submitted == recorded.Submitted
	default:
		return own.Submitted == recorded.Submitted
	}
}

// OldSuffix and a count follow the name of a job whose number its server has used again.
const OldSuffix = ".old-"

// Qualify returns the name that a job takes if a job that may be alive has its plain one.
func (id Identity) Qualify(name string) string {
	return fmt.Sprintf("%s.at-%08x", PlainName(name), crc32.ChecksumIEEE([]byte(id.Server)))
}

var (
	nameSuffix = regexp.MustCompile(`(\.at-[0-9a-f]{8})?(\.old-\d+)?$`)
	slurmName  = regexp.MustCompile(`^slurm-(?:(.+)-)?(\d+(?:_\d+)?)$`)
	pbsName    = regexp.MustCompile(`^job-(\d+)(_|_\d+_)?(\.[[:alpha:]].*)$`) // of 12.server, 12[].server and 12[3].server
	gridName   = regexp.MustCompile(`^job-(\d+)(?:_\d+)?$`)
)

// PlainName returns the name of a job without the suffixes that tell it from its namesakes.
func PlainName(name string) string { return nameSuffix.ReplaceAllString(name, "") }

// ParseName returns what a Job.ID alone says of a job. Releases up to 2683f688 recorded no more.
func ParseName(name string) Identity {
	name = PlainName(name)
	if m := slurmName.FindStringSubmatch(name); m != nil {
		return Identity{Kind: KindSlurm, Cluster: m[1], Number: m[2]}
	}
	if m := pbsName.FindStringSubmatch(name); m != nil {
		if m[2] != "" {
			m[1] += "[" + strings.Trim(m[2], "_") + "]"
		}
		return PBSIdentity(m[1] + m[3])
	}
	if m := gridName.FindStringSubmatch(name); m != nil {
		return Identity{Kind: KindGridEngine, Number: m[1]}
	}
	return Identity{Kind: KindOther}
}

// PBSIdentity returns what a PBS_JOBID says of a job.
func PBSIdentity(number string) Identity {
	_, server, _ := strings.Cut(number, ".")
	return Identity{Kind: KindPBS, Server: server, Number: number}
}
