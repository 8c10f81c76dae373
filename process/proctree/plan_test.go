package proctree

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// model has the rules of Linux for parents and sessions. Process 0 is init.
type model struct {
	parent, session map[int]int
	subreaper       map[int]bool
}

func newModel() *model { return &model{map[int]int{}, map[int]int{0: 0}, map[int]bool{0: true}} }

func (m *model) fork(parent, pid int) { m.parent[pid], m.session[pid] = parent, m.session[parent] }

func (m *model) exit(pid int) {
	reaper := m.parent[pid]
	for !m.subreaper[reaper] {
		reaper = m.parent[reaper]
	}
	for child, parent := range m.parent {
		if parent == pid {
			m.parent[child] = reaper
		}
	}
	delete(m.parent, pid)
	delete(m.session, pid)
}

// list has parents first, as pids only rise.
func (m *model) list() (list []Process) {
	for _, pid := range slices.Sorted(maps.Keys(m.parent)) {
		list = append(list, Process{PID: pid, Parent: m.parent[pid], Session: m.session[pid]})
	}
	return list
}

// follow carries steps out, and ends the placeholders.
func (m *model) follow(t *rapid.T, steps []Step, keep map[int]int) {
	const between = -1
	for _, s := range steps {
		if _, exists := m.session[s.From]; !exists {
			t.Fatalf("%+v comes too early", s)
		}
		if s.Setsid {
			m.session[s.PID] = s.PID
			continue
		}
		m.subreaper = map[int]bool{0: true, s.Parent: true}
		m.fork(s.From, between)
		m.fork(between, s.PID)
		m.exit(between)
	}
	for pid := range m.parent {
		if _, ok := keep[pid]; !ok {
			m.exit(pid)
		}
	}
}

func TestPlanRebuildsWhatProgramsMake(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel()
		m.fork(0, 1)
		for next := range rapid.IntRange(0, 120).Draw(t, "changes") {
			alive := slices.Sorted(maps.Keys(m.parent))
			pid := alive[len(alive)-1-rapid.IntRange(0, len(alive)-1).Draw(t, "process")]
			switch n := rapid.IntRange(0, 9).Draw(t, "change"); {
			case n%3 == 0:
				m.fork(pid, next+2)
			case n%3 == 1 && pid != 1:
				m.exit(pid)
			case n == 5:
				m.subreaper[pid] = true
			default:
				m.session[pid] = pid
			}
		}
		want, built := m.list(), newModel()
		steps, err := Plan(want, 0)
		if err != nil {
			t.Fatalf("%v: %v", want, err)
		}
		if built.follow(t, steps, m.parent); !slices.Equal(built.list(), want) {
			t.Fatalf("%+v builds %v, want %v", steps, built.list(), want)
		}
	})
}

// Process 2 adopted process 5 from session 4, and stopped being a subreaper before that session's leader was orphaned.
func TestPlanRefusesALeaderOutOfReach(t *testing.T) {
	_, err := Plan([]Process{{PID: 2}, {PID: 4, Session: 4}, {PID: 5, Parent: 2, Session: 4}}, 0)
	if no, ok := errors.AsType[*SessionError](err); !ok || *no != (SessionError{PID: 5, Session: 4}) {
		t.Errorf("%v, want a refusal of process 5", err)
	}
}
