// Package metrics gives Prometheus the state of a node and, while the node leads, that of
// the cluster and its jobs. Everything is read from what the daemon knows anyway, at each
// scrape: nothing runs in between, and what has ended is not reported.
//
// Only the leader reports on the cluster, so that sums over all nodes are right. The
// metrics are listed in docs/metrics.md.
package metrics

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Config is what Metrics needs.
type Config struct {
	Self   job.NodeID
	Leader func() (job.NodeID, bool) // as far as this node knows
	State  func() *scheduler.State   // complete on the leader
	Space  func() (image.Space, error)
	Log    zerolog.Logger
}

// Metrics answers scrapes. It is safe for concurrent use.
type Metrics struct {
	cfg  Config
	self *prometheus.Registry // this process and its build

	mu      sync.Mutex // guards below
	missing string     // in the newest answer, and why
}

// New returns the Metrics of a daemon.
func New(cfg Config) *Metrics {
	m := &Metrics{cfg: cfg, self: prometheus.NewRegistry()}
	m.self.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collectors.NewBuildInfoCollector(),
	)
	return m
}

// ForCaller answers the caller in the request's context, with that caller's jobs.
func (m *Metrics) ForCaller() http.Handler {
	return m.handler(func(r *http.Request, j *scheduler.Job) bool {
		c, ok := control.CallerOf(r.Context())
		return ok && c.May(j.Spec.UID)
	})
}

// ForAll answers any client, with all jobs. The answer contains no names except those of nodes.
func (m *Metrics) ForAll() http.Handler {
	return m.handler(func(*http.Request, *scheduler.Job) bool { return true })
}

// Bounds of a handler, so that a client that scrapes incessantly costs the daemon little.
const (
	scrapesMax = 4               // at the same time; others wait
	turnMax    = 5 * time.Second // for them. Prometheus gives up after 10 s
)

// handler answers requests, each with the jobs that are known to it.
func (m *Metrics) handler(known func(*http.Request, *scheduler.Job) bool) http.Handler {
	turns := make(chan struct{}, scrapesMax)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), turnMax)
		defer cancel()
		select {
		case turns <- struct{}{}:
		case <-ctx.Done():
			http.Error(w, "others are being answered; try again later", http.StatusServiceUnavailable)
			return
		}
		p := page{ResponseWriter: w}
		func() {
			defer func() { <-turns }()
			m.fill(&p, r, func(j *scheduler.Job) bool { return known(r, j) })
		}()
		p.send()
	})
}

// fill writes the metrics for a caller who may see only some jobs.
func (m *Metrics) fill(p *page, r *http.Request, known func(*scheduler.Job) bool) {
	now := prometheus.NewRegistry()
	now.MustRegister(sample{m.cfg, known})
	var said complaints
	promhttp.HandlerFor(prometheus.Gatherers{m.self, now}, promhttp.HandlerOpts{
		ErrorLog:      &said,
		ErrorHandling: promhttp.ContinueOnError, // report the metrics that are available
	}).ServeHTTP(p, r)
	m.tell(strings.Join(said, "; "))
}

// tell logs what is missing in an answer only when that changes, so that repeated scrapes
// do not fill the log.
func (m *Metrics) tell(missing string) {
	m.mu.Lock()
	news := missing != m.missing
	m.missing = missing
	m.mu.Unlock()
	if news && missing != "" {
		m.cfg.Log.Warn().Msgf("metrics are not complete: %s", missing)
	}
}

// complaints lists the metrics that are missing in an answer, and why.
type complaints []string

// Println implements promhttp.Logger.
func (c *complaints) Println(v ...any) { *c = append(*c, strings.TrimSpace(fmt.Sprintln(v...))) }
