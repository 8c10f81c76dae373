package system

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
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

func differ(a, b string) bool { return a != "" && b != "" && a != b }

// OtherServer reports whether the two jobs are known to have different servers.
func (id Identity) OtherServer(other Identity) bool { return differ(id.Server, other.Server) }

// Is reports whether j is the job that has recorded an identity under j's name, and was last in the given run.
func (j *Job) Is(recorded Identity, run string) bool {
	switch own := j.Identity; {
	case own.OtherServer(recorded):
		return !j.First && own.Origin == recorded.Origin
	case run == "" || run == j.Run:
		return true
	case own.Kind == KindSlurm && differ(own.Origin, recorded.Origin):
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
	pbsName    = regexp.MustCompile(`^job-(\d+)(?:_(\d+)_)?(\.[[:alpha:]].*)$`) // of 12.server and 12[3].server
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
			m[1] += "[" + m[2] + "]"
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

// lsfJobFile matches the name of LSB_JOBFILENAME, which begins with the time of submission and the job's number.
var lsfJobFile = regexp.MustCompile(`^(\d{9,})\.\d+`)

// identify sets Identity and First for a job outside of Slurm.
func (d *described) identify(ctx context.Context, j *Job) {
	j.Identity = Identity{Kind: KindOther}
	switch number, spool := d.getenv("PBS_JOBID"), d.getenv("SGE_JOB_SPOOL_DIR"); {
	case spool != "" && d.getenv("JOB_ID") != "":
		j.Identity, j.First = gridServer(d.getenv), d.getenv("RESTARTED") == "0"
		j.Identity.Number, j.Identity.Submitted = d.getenv("JOB_ID"), readAssignments(filepath.Join(spool, "config"))["submission_time"]
	case number != "" && d.getenv("PBS_ENVIRONMENT") == "PBS_BATCH":
		attrs, err := d.attributes(ctx, number)
		j.Identity, j.First = PBSIdentity(number), cmp.Or(attrs["run_count"], attrs["start_count"]) == "1" // the latter is Torque's
		j.Identity.Submitted, j.Unidentified = attrs["ctime"], err
	default:
		if m := lsfJobFile.FindStringSubmatch(filepath.Base(d.getenv("LSB_JOBFILENAME"))); m != nil {
			j.Identity.Submitted = m[1]
		}
	}
}

// gridServer identifies the qmaster that Grid Engine's commands ask. The default root is that of Debian's wrappers.
func gridServer(getenv func(string) string) Identity {
	cell := filepath.Join(cmp.Or(getenv("SGE_ROOT"), "/var/lib/gridengine"), cmp.Or(getenv("SGE_CELL"), "default"))
	id := Identity{Kind: KindGridEngine, Origin: cell + ":" + cmp.Or(getenv("SGE_QMASTER_PORT"), "6444")}
	if master, err := os.ReadFile(filepath.Join(cell, "common/act_qmaster")); err == nil {
		id.Server = strings.TrimSpace(string(master)) + ":" + id.Origin
	}
	return id
}
