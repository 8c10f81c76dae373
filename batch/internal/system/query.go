package system

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Status is what a server says of a job. The zero value is a job that waits.
type Status struct {
	Ended   bool
	Unknown bool // to the server, and so Ended
	Running bool
	State   string // Slurm's word for it
}

// Querier asks batch systems about any job of the user.
type Querier interface {
	// Query asks the job's own server.
	//
	// Expected errors: ErrCannotAsk; one for silence, for another server, and for an answer that is not understood.
	Query(ctx context.Context, id Identity) (Status, error)
	// Resuming returns the jobs in the queue whose JobVariable names a ledger. Slurm does not show variables.
	Resuming(ctx context.Context, kind Kind, ledger string) ([]Identity, error)
}

// ErrCannotAsk says that lam knows no command that reports on a job.
var ErrCannotAsk = errors.New("its batch system cannot be asked")

// Client is the Querier that runs the commands of batch systems. Query is not safe for concurrent use.
type Client struct {
	getenv   func(string) string
	run      asker
	lists    bool
	clusters map[string]*slurmCluster
	silent   map[string]error             // by server: each question would take AskLimit again
	resuming map[Kind]map[Identity]string // values of JobVariable
}

// NewClient returns a Client that asks anew about each job.
func NewClient(getenv func(string) string) *Client {
	return &Client{getenv: getenv, run: ask, clusters: map[string]*slurmCluster{}}
}

// NewLister returns a Client that reads each of Slurm's queues once. Its answers age, so they are only for display.
func NewLister(getenv func(string) string) *Client {
	c := NewClient(getenv)
	c.lists, c.silent, c.resuming = true, map[string]error{}, map[Kind]map[Identity]string{}
	return c
}

// Query implements Querier.
func (c *Client) Query(ctx context.Context, id Identity) (s Status, err error) {
	server := string(id.Kind) + id.Cluster + id.Server
	if err := c.silent[server]; err != nil {
		return s, err
	}
	switch id.Kind {
	case KindSlurm:
		s, err = c.querySlurm(ctx, id)
	case KindPBS:
		s, err = c.queryPBS(ctx, id)
	case KindGridEngine:
		s, err = c.queryGridEngine(ctx, id)
	default:
		err = ErrCannotAsk
	}
	if id.Kind != KindSlurm && errors.Is(err, exec.ErrNotFound) {
		err = fmt.Errorf("%w here: %w", ErrCannotAsk, err)
	}
	if c.lists && err != nil {
		c.silent[server] = err
	}
	return s, err
}

func otherServer(id Identity, here string) error {
	return fmt.Errorf("its server is %s, and the one here is %s", id.Server, here)
}

func (c *Client) pbsConf() map[string]string {
	return readAssignments(cmp.Or(c.getenv("PBS_CONF_FILE"), "/etc/pbs.conf"))
}

// locate finds a command of PBS.
func (c *Client) locate(name string) string {
	return locateIn(name, c.getenv("PATH"), c.getenv("PBS_O_PATH"), filepath.Join(c.pbsConf()["PBS_EXEC"], "bin"))
}

// attributes returns what a PBS server knows of a job, with times in UTC.
func (c *Client) attributes(ctx context.Context, id string) (map[string]string, error) {
	text, err := c.run(ctx, append(os.Environ(), "TZ=UTC"), c.locate("qstat"), "-f", id)
	attrs := pbsAttributes(text)
	if err == nil && attrs["job_state"] == "" {
		err = fmt.Errorf("qstat -f %s shows no job_state", id)
	}
	return attrs, err
}

var pbsGone = regexp.MustCompile(`Unknown Job Id|Job has finished`)

func pbsForgot(err error) bool { return err != nil && pbsGone.MatchString(err.Error()) }

func (c *Client) queryPBS(ctx context.Context, id Identity) (Status, error) {
	here := cmp.Or(PBSIdentity(c.getenv("PBS_JOBID")).Server, c.getenv("PBS_SERVER"), c.pbsConf()["PBS_SERVER"])
	if differ(here, id.Server) && !strings.HasPrefix(here, id.Server+".") && !strings.HasPrefix(id.Server, here+".") {
		return Status{}, otherServer(id, here)
	}
	attrs, err := c.attributes(ctx, id.Number)
	if pbsForgot(err) || err == nil && differ(attrs["ctime"], id.Submitted) && !isSubjob(id.Number) {
		return Status{Ended: true, Unknown: true}, nil
	}
	state := attrs["job_state"]
	return Status{Ended: slices.Contains([]string{"F", "X", "C"}, state), Running: slices.Contains([]string{"R", "E", "S"}, state)}, err
}

// command runs a command of Grid Engine.
func (c *Client) command(ctx context.Context, name string, args ...string) (string, error) {
	return c.run(ctx, nil, locateIn(name, c.getenv("SGE_BINARY_PATH"), c.getenv("PATH"), c.getenv("SGE_O_PATH")), args...)
}

// queryGridEngine takes a task for ended once its whole array has.
func (c *Client) queryGridEngine(ctx context.Context, id Identity) (Status, error) {
	if here := gridServer(c.getenv); here.Server == "" {
		return Status{}, ErrCannotAsk
	} else if id.OtherServer(here) {
		return Status{}, otherServer(id, here.Server)
	}
	switch text, err := c.command(ctx, "qstat", "-xml", "-j", id.Number); {
	case err != nil:
		return Status{}, err
	case strings.Contains(text, "<detailed_job_info"):
		return Status{}, nil
	case strings.Contains(text, "<unknown_jobs"):
		return Status{Ended: true, Unknown: true}, nil
	}
	return Status{}, fmt.Errorf("the output of qstat -xml -j %s is not understood", id.Number)
}

// Resuming implements Querier.
func (c *Client) Resuming(ctx context.Context, kind Kind, ledger string) (jobs []Identity, err error) {
	named, known := c.resuming[kind]
	if user := userName(c.getenv); !known && kind == KindPBS {
		named, err = c.pbsJobVariables(ctx, user)
	} else if !known && kind == KindGridEngine {
		named, err = c.gridJobVariables(ctx, user)
	}
	if c.lists && err == nil {
		c.resuming[kind] = named
	}
	for id, name := range named {
		if JobID(name) == ledger {
			jobs = append(jobs, id)
		}
	}
	return jobs, err
}

func userName(getenv func(string) string) string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return getenv("LOGNAME")
}

var (
	pbsJobVariable  = regexp.MustCompile(`(?:^|,)` + JobVariable + `=([^,\n]+)`)
	gridJobVariable = regexp.MustCompile(`>` + JobVariable + `</VA_variable>\s*<VA_value>([^<]+)`)
)

// pbsJobVariables returns the JobVariable of the user's jobs.
func (c *Client) pbsJobVariables(ctx context.Context, user string) (map[Identity]string, error) {
	list, err := c.run(ctx, nil, c.locate("qselect"), "-u", user)
	if errors.Is(err, exec.ErrNotFound) { // such a job refuses to start if the ledger is gone
		err = nil
	}
	named := map[Identity]string{}
	for number := range strings.FieldsSeq(list) {
		attrs, err := c.attributes(ctx, number)
		if err != nil && !pbsForgot(err) {
			return nil, err
		}
		if m := pbsJobVariable.FindStringSubmatch(attrs["Variable_List"]); m != nil {
			named[PBSIdentity(number)] = m[1]
		}
	}
	return named, err
}

// gridJobVariables returns the JobVariable of the user's jobs.
func (c *Client) gridJobVariables(ctx context.Context, user string) (map[Identity]string, error) {
	var list struct {
		XMLName xml.Name `xml:"job_info"`
		Waiting []string `xml:"job_info>job_list>JB_job_number"`
		Running []string `xml:"queue_info>job_list>JB_job_number"`
	}
	text, err := c.command(ctx, "qstat", "-xml", "-s", "prs", "-u", user)
	if err == nil {
		err = xml.Unmarshal([]byte(strings.ToValidUTF8(text, "?")), &list)
	}
	numbers := slices.Compact(slices.Concat(list.Waiting, list.Running))
	if err != nil || len(numbers) == 0 {
		return nil, err
	}
	text, err = c.command(ctx, "qstat", "-xml", "-j", strings.Join(numbers, ","))
	named, id := map[Identity]string{}, gridServer(c.getenv)
	for record := range strings.SplitSeq(text, "<JB_job_number>") { // values of variables can make it invalid XML
		if m := gridJobVariable.FindStringSubmatch(record); m != nil {
			id.Number, _, _ = strings.Cut(record, "<")
			named[id] = m[1]
		}
	}
	return named, err
}
