package control

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
)

// Protection says whether a job would survive the loss of a node.
type Protection struct {
	Exposed string    `json:"exposed,omitempty"` // as of Job
	Epoch   job.Epoch `json:"epoch,omitempty"`   // newest committed, 0 = none
	Ended   bool      `json:"ended,omitempty"`   // the job has ended, and needs no protection

	JournalLoss job.JournalLoss `json:"journal_loss,omitzero"` // the newest; it may affect only epochs before Epoch

	Silent string `json:"silent,omitempty"` // which of its ranks do not reach each other, "" when all do

	// SharedNodes names the nodes on which ranks take processors from each other, as there was no
	// spare; "" when there are none.
	SharedNodes string `json:"shared_nodes,omitempty"`

	YieldsTo  job.ID `json:"yields_to,omitempty"` // the urgent job for which its ranks stand still, 0 = none
	Suspended bool   `json:"suspended,omitempty"` // its user has them stand still

	Unfit []job.Misfit `json:"unfit,omitempty"` // spares that cannot take over some of its ranks

	Pace job.Pace `json:"pace,omitzero"` // of its checkpoints, where what they cost calls for another than usual

	// Outside are connections that a recovery resets, as their other ends are not of the
	// job: one for each host, ascending.
	Outside []job.Outside `json:"outside,omitempty"`

	Stay job.Stay `json:"stay,omitzero"` // files that a recovery leaves as they are

	Stranded string `json:"stranded,omitempty"` // which ranks cannot leave drained nodes, and why; "" when all can

	Warnings []string `json:"warnings,omitempty"` // about its ranks, oldest first

	Reports  []RecoveryReport `json:"reports,omitempty"`  // those after the event that the caller named, oldest first
	Reported uint64           `json:"reported,omitempty"` // number of the event to name in the next request
}

// RecoveryReport tells the user that a recovery has begun, or is done.
type RecoveryReport struct {
	Text string `json:"text"`
	Done bool   `json:"done,omitempty"`
}

// StayMark stands for Stay in a question.
func (p Protection) StayMark() string {
	if len(p.Stay.Outside)+len(p.Stay.Notes) == 0 {
		return ""
	}
	h := fnv.New64a()
	fmt.Fprintf(h, "%q", p.Stay)
	return strconv.FormatUint(h.Sum64(), 36)
}

// OutsideHosts names the hosts of Outside.
func (p Protection) OutsideHosts() string {
	var hosts []string
	for _, o := range p.Outside {
		hosts = append(hosts, o.To.Addr().String())
	}
	return strings.Join(hosts, ",")
}

// UnfitNodes names the spares of Unfit, each once.
func (p Protection) UnfitNodes() string {
	var names []string
	for _, f := range p.Unfit {
		if n := string(f.Node); !slices.Contains(names, n) {
			names = append(names, n)
		}
	}
	return strings.Join(names, ",")
}

// LossMark changes when JournalLoss does.
func (p Protection) LossMark() string {
	if p.JournalLoss.Reason == "" {
		return ""
	}
	return fmt.Sprintf("%d,%t", p.JournalLoss.Epoch, p.JournalLoss.Recurs)
}

// ProtectionRound is how long lamd waits for news before it answers with what is
// known; a client waits twice as long for the answer.
const ProtectionRound = 10 * time.Second

// Protection returns how a job is protected: at once when that differs from known, an
// earlier answer or the zero value, else after ProtectionRound. A client that asks
// late, or after a break, misses nothing that still holds.
//
// Expected errors: *apierror.Error; the context's.
func (c *Client) Protection(ctx context.Context, id job.ID, known Protection) (Protection, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*ProtectionRound)
	defer cancel()
	q := url.Values{"known": {known.Exposed}, "unfit": {known.UnfitNodes()}, "silent": {known.Silent}, "shared": {known.SharedNodes}, "outside": {known.OutsideHosts()}, "every": {known.Pace.Every.String()}, "stay": {known.StayMark()}, "stranded": {known.Stranded}, "yields": {known.YieldsTo.String()}}
	q.Set("reported", strconv.FormatUint(known.Reported, 10))
	q.Set("warnings", strconv.Itoa(len(known.Warnings)))
	q.Set("loss", known.LossMark())
	var p Protection
	err := c.call(ctx, request{method: http.MethodGet, path: jobPath(id, "/protection?"+q.Encode()), again: true}, &p)
	return p, err
}
