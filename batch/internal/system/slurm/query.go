package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// cluster is what a Client has learnt of a cluster.
type cluster struct {
	name, server string
	options      []string // that lead a command to it
	err          error

	listed bool
	states map[string]string   // by job; nil unless the queue was read and understood
	tasks  map[string][]string // that have not ended, by array
}

// Client asks Slurm's commands.
type Client struct {
	*system.Client
	clusters map[string]*cluster
}

// ClientOf returns the view that a client has of Slurm.
func ClientOf(c *system.Client) *Client {
	s, ok := c.Scheduler(system.KindSlurm).(*Scheduler)
	if !ok {
		s = &Scheduler{}
	}
	if s.clusters == nil {
		s.clusters = map[string]*cluster{}
	}
	return &Client{c, s.clusters}
}

// setting returns a value of `scontrol show config`.
func setting(config, name string) string {
	for line := range strings.Lines(config) {
		if key, value, _ := strings.Cut(line, "="); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// slurmServer identifies a controller by its configuration. ClusterName is not enough: many keep that of the sample.
func slurmServer(config string) string {
	host := setting(config, "SlurmctldHost[0]")
	if host == "" {
		return ""
	}
	return host + ":" + setting(config, "SlurmctldPort") + ":" + setting(config, "StateSaveLocation")
}

// isFederated reports whether a job has a number of a federation, in which the bits from 26 on name its origin.
// Source: MaxJobId in slurm.conf(5).
func isFederated(number string) bool { return originOf(number) != "0" }

func originOf(number string) string {
	array, _, _ := strings.Cut(number, "_")
	n, _ := strconv.Atoi(array)
	return strconv.Itoa(n >> 26)
}

var federationMember = regexp.MustCompile(`(?m)^(?:Self|Sibling): +(([^:\s]+)\S*) ID:(\d+)`)

// federate gives a job the identity that all clusters of its federation agree on, and returns their names.
// The origin is the last: asked in this order, it shows a requeue that a sibling has shown as a cancellation.
func (c *Client) federate(ctx context.Context, id *system.Identity, options []string) (members []string, _ error) {
	if !isFederated(id.Number) {
		return nil, nil
	}
	text, err := c.Control(ctx, append(slices.Clip(options), "show", "federation")...)
	for _, m := range federationMember.FindAllStringSubmatch(text, -1) {
		if m[3] != originOf(id.Number) {
			members = slices.Insert(members, 0, m[2])
		} else {
			members = append(members, m[2])
			id.Cluster, id.Server, id.Origin = system.FileName(m[2]), "federated "+m[1], ""
		}
	}
	return members, err
}

// cluster returns the cluster of a name; "" is the default one.
func (c *Client) cluster(ctx context.Context, name string) *cluster {
	if known := c.clusters[name]; known != nil {
		return known
	}
	s := &cluster{}
	if name != "" {
		if local := c.cluster(ctx, ""); local.err != nil || local.name == name {
			return local
		}
		s.options = []string{"--clusters=" + name}
	}
	config, err := c.Control(ctx, append(slices.Clip(s.options), "show", "config")...)
	if s.name, s.server = system.FileName(setting(config, "ClusterName")), slurmServer(config); s.name == "" || system.Differ(s.name, name) {
		s.err = cmp.Or(err, errors.New("scontrol does not name the job's cluster"))
	}
	c.clusters[name] = s
	return s
}

// DefaultCluster returns the name of the cluster that Slurm's commands act on; "" if it does not answer.
func (c *Client) DefaultCluster(ctx context.Context) string { return c.cluster(ctx, "").name }

// identifyNew returns the Job.ID and the identity of a job that sbatch has accepted. cluster is empty for the default one.
func (c *Client) identifyNew(ctx context.Context, number, cluster string) (string, system.Identity, error) {
	s := c.cluster(ctx, system.FileName(cluster))
	id := system.Identity{Kind: system.KindSlurm, Cluster: cmp.Or(system.FileName(cluster), s.name), Server: s.server, Number: number}
	if id.Cluster == "" {
		return "", id, s.err
	}
	_, err := c.federate(ctx, &id, s.options)
	return slurmJobID(id.Cluster, number), id, err
}

func slurmJobID(cluster, number string) string {
	if cluster == "" {
		return "slurm-" + number
	}
	return "slurm-" + system.FileName(cluster) + "-" + number
}

func (c *Client) query(ctx context.Context, id system.Identity) (system.Status, error) {
	s := c.cluster(ctx, id.Cluster)
	if s.err != nil {
		return system.Status{}, s.err
	}
	here := system.Identity{Server: s.server, Number: id.Number}
	members, err := c.federate(ctx, &here, s.options)
	if err != nil {
		return system.Status{}, err
	}
	if id.Server != "" && id.Server != here.Server {
		return system.Status{}, system.OtherServerError(id, cmp.Or(here.Server, "unknown"))
	}
	if len(members) == 0 {
		members = []string{id.Cluster}
	}
	var all []string
	for _, name := range members {
		states, err := c.slurmStates(ctx, c.cluster(ctx, system.FileName(name)), id)
		if err != nil {
			return system.Status{}, err
		}
		all = append(all, states...)
	}
	return slurmStatus(all), nil
}

// slurmStatus sums up the records of a job: those of its tasks, or of the clusters of a federation. There REVOKED
// stands for the record of another cluster.
func slurmStatus(states []string) system.Status {
	sum := system.Status{Ended: len(states) == 0, Unknown: len(states) == 0}
	for _, state := range states {
		switch state {
		case "REVOKED":
		case "COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "PREEMPTED", "NODE_FAIL", "OUT_OF_MEMORY", "BOOT_FAIL", "DEADLINE":
			sum = system.Status{Ended: true, State: state}
		default:
			return system.Status{State: state, Running: state == "RUNNING" || state == "COMPLETING" || state == "SUSPENDED"}
		}
	}
	return sum
}

var (
	jobStateField = regexp.MustCompile(`(?:^|\s)JobState=(\S+)`)
	slurmSession  = regexp.MustCompile(`^\S+:\d+$`)
	queueLine     = regexp.MustCompile(`^((\d+)\S*)\|([A-Z_]+)\s*$`)
)

// slurmStates returns the states in one cluster's records of a job. Slurm forgets a job some minutes after its end.
func (c *Client) slurmStates(ctx context.Context, s *cluster, id system.Identity) (states []string, _ error) {
	number := id.Number
	if c.readQueue(ctx, s); s.err != nil || s.states != nil {
		return strings.Fields(s.states[number]), s.err
	}
	text, err := c.Control(ctx, slices.Concat(s.options, showJob(number))...)
	if err != nil && strings.Contains(err.Error(), "Invalid job id") {
		return nil, nil
	}
	if session := jobRecord(text, "")["AllocNode:Sid"]; slurmSession.MatchString(session) && id.Origin != "" && !strings.HasPrefix(id.Origin, session+":") {
		return nil, nil // a later job has the number
	}
	for _, m := range jobStateField.FindAllStringSubmatch(text, -1) {
		states = append(states, m[1])
	}
	if len(states) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("scontrol show job %s shows no JobState", number))
	}
	return states, nil
}

// showJob returns the arguments of scontrol for this cluster's record of a job. By default its origin would answer.
func showJob(number string) []string {
	if isFederated(number) {
		return []string{"--local", "show", "job", number}
	}
	return []string{"show", "job", number}
}

// readQueue reads the user's jobs, once, if the client is for lists.
func (c *Client) readQueue(ctx context.Context, s *cluster) {
	if !c.Lists() || s.listed || s.err != nil {
		return
	}
	args := []string{"--noheader", "--all", "--local", "--array", "--states=all", "--user=" + strconv.Itoa(os.Getuid()), "--format=%i|%T"}
	text, err := c.Run(ctx, c.clientEnv(), system.Locate("squeue", c.Getenv), append(args, s.options...)...)
	s.listed, s.err, s.states, s.tasks = true, err, map[string]string{}, map[string][]string{}
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "CLUSTER: ") {
			continue
		}
		m := queueLine.FindStringSubmatch(line)
		if m == nil { // a site's wrapper has chosen other columns
			s.states = nil
			return
		}
		if s.states[m[1]] = m[3]; strings.HasPrefix(m[1], m[2]+"_") && !slurmStatus(m[3:]).Ended {
			s.tasks[m[2]] = append(s.tasks[m[2]], m[1][len(m[2]):])
		}
	}
}

// Tasks returns the tasks of a Slurm array that have not ended, as _INDEX. It needs a client of system.NewLister.
func (c *Client) Tasks(ctx context.Context, array system.Identity) []string {
	if array.Kind != system.KindSlurm {
		return nil
	}
	if _, err := c.Query(ctx, array); err != nil {
		return nil
	}
	return c.cluster(ctx, array.Cluster).tasks[array.Number]
}
