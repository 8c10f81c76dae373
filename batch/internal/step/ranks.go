package step

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/mpi/rankenv"
)

// startMPI adds to the launches what their tasks need to be the ranks of one MPI job.
func (p *Plan) startMPI(ctx context.Context, launches []*node.Launch) (*mpi.Job, error) {
	s := mpi.Step{
		Type: p.Options.MPI, SiteType: p.Job.Site["MpiDefault"], ID: p.name(), Dir: p.dir(), Env: node.Environ(p.Job.Env), Link: p.Job.link,
	}
	for _, l := range launches {
		s.Hosts, s.Ranks = append(s.Hosts, l.Share.Node.Name), append(s.Ranks, l.Share.Ranks)
		for _, t := range l.Tasks {
			s.Commands = append(s.Commands, t.Argv)
		}
	}
	if p.Job.isRolledBack() && cmp.Or(s.Type, s.SiteType) == "pmi2" { // its aborts would end with 137
		s.Type, s.SiteType = "", ""
	}
	s.Commands = slices.CompactFunc(s.Commands, slices.Equal)
	preload, err := mpi.CheckFabric(ctx, s.Commands, s.Dir, s.Env)
	if err != nil {
		return nil, err
	}
	job, err := mpi.Start(ctx, s)
	if err != nil {
		return nil, err
	}
	for i, l := range launches {
		l.MPI = job.Setups[i]
		rankenv.ForTask(l.Env, p.Job.link)
		preloadStubs(l, preload)
		if p.Job.isRolledBack() {
			addRankVariables(l, p.Layout.Tasks())
		}
	}
	return job, nil
}

func preloadStubs(l *node.Launch, sonames []string) {
	if len(sonames) > 0 {
		l.Env["LD_PRELOAD"] = rankenv.PreloadStubs(l.Env["LD_PRELOAD"], sonames)
	}
}

func (m *monitor) relayMPI(e event) {
	if e.mpi == nil {
		return
	}
	if m.killed = m.killed || e.mpi.Killed && !m.ending; m.job.isRolledBack() {
		m.dieIfKilled()
	}
	from := slices.IndexFunc(m.conns, func(c *node.Conn) bool { return c.Host == e.host })
	if answer := m.ranks.Receive(from, e.mpi); answer != nil {
		for _, conn := range m.conns {
			conn.Send(node.Order{MPI: answer})
		}
	}
}

func (m *monitor) abort(a mpi.Abort) {
	if !m.ending {
		m.inform("Job step aborted: %s", a.Reason)
		m.abortCode = a.Code
		m.kill()
	}
}

// endMPI returns the exit status of an aborted step, 0 if the tasks decide it.
func (m *monitor) endMPI() int {
	m.ranks.Close(m.ending)
	select {
	case a := <-m.ranks.Aborted:
		if !m.ending && exitStatus(m.ended) != 0 {
			return a.Code
		}
	default:
	}
	if m.job.isRolledBack() && m.ending && m.abortCode == 0 {
		own := maps.Clone(m.ended)
		maps.DeleteFunc(own, func(_ int, status syscall.WaitStatus) bool { return status.Signal() == syscall.SIGKILL })
		if len(own) < len(m.ended) {
			return cmp.Or(exitStatus(own), 128+int(syscall.SIGTERM))
		}
	}
	return m.abortCode
}
