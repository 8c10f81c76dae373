// Fills the parts of the page that are lists: jobs, answers, nodes, the steps of a recovery or move.

import { make, span, clock, fold, list } from './text.js';
import { steps } from './story.js';
import { recoveryText } from './chart.js';
import { over } from './answers.js';

// fill replaces what an element holds, if key says that it would be another thing: what is
// focused or selected stays so while nothing changes.
export function fill(element, key, children) {
  const text = JSON.stringify(key);
  if (element.shown === text) return;
  element.shown = text;
  const focused = element.contains(document.activeElement) ? document.activeElement.dataset.key : null;
  element.replaceChildren(...children());
  if (focused) element.querySelector(`[data-key="${CSS.escape(focused)}"]`)?.focus();
}

const marks = { DONE: 'over', FAILED: 'bad', RECOVERING: 'care', SUSPENDED: 'care' };

const phase = (job) => job.moving ? 'MOVING' : job.state;

export function showJobs(nav, jobs, chosen, choose) {
  nav.hidden = jobs.length < 2;
  fill(nav, [jobs.map((j) => [j.job, j.name, phase(j)]), chosen], () => jobs.map((j) => make('button', {
    type: 'button', 'data-key': j.job, 'aria-current': j.job === chosen ? 'true' : null, onclick: () => choose(j.job),
  }, make('i', { class: marks[phase(j)] ?? 'good' }), `${j.name} `, make('span', {}, `${j.job}`), make('span', { class: 'hidden' }, ` ${phase(j).toLowerCase()}`))));
}

export function showAnswers(dl, all) {
  fill(dl, all, () => all.map((a) => make('div', { class: a.level }, make('dt', {}, a.name), make('dd', {}, make('strong', {}, a.value), a.detail))));
}

// ranksHere writes what a node holds of each job: "heat 1: rank 0-3".
function ranksHere(node, jobs) {
  const of = new Map();
  for (const text of node.ranks) {
    const [id, rank] = text.split(':').map(Number);
    of.set(id, [...(of.get(id) ?? []), rank]);
  }
  for (const id of node.job) if (!of.has(id)) of.set(id, []);
  return [...of].map(([id, ranks]) => (jobs.length > 1 ? `${jobs.find((j) => j.job === id)?.name ?? 'job'} ${id}: ` : '') + (ranks.length ? fold(ranks.sort((a, b) => a - b)) : 'yes')).join('; ');
}

const fates = {
  'goes-on': (l) => `ranks go to ${list(l.to ?? [])}`, shares: (l) => `ranks share ${list(l.to ?? [])}`,
  waits: () => 'job waits for a spare', yields: () => 'job stands still for an urgent one',
  ends: () => 'job ends', 'stands-still': (l) => `job waits until ${l.node} is back`,
};

// lossOf says what the loss of a node would mean for the job that is shown.
function lossOf(node, losses) {
  const loss = losses.find((l) => l.node === node.node);
  return loss ? (fates[loss.fate]?.(loss) ?? loss.fate) : '';
}

// stateOf names what a node is. A drained one takes no ranks, whatever its role, and is draining
// while it still has some.
export function stateOf(node) {
  if (node.state === 'alive' && node.drained) return node.job.length ? 'draining' : 'drained';
  return node.state === 'alive' ? node.role === 'spare' ? 'spare' : 'alive' : node.state;
}

const urgent = { dead: 1, suspect: 1, draining: 1, drained: 1 };
const levels = { dead: 'bad', suspect: 'care', draining: 'care', drained: 'care', left: 'over', spare: 'spare' };

// moreOf is what follows a node's state. A drain outlasts the node's death.
const moreOf = (node) => (node.drained && node.state !== 'alive' ? ', drained' : '') + (node.raft === 'leader' ? ', leads' : '');

export function showNodes(table, nodes, jobs, losses) {
  const rows = nodes.map((n) => ({ name: n.node, state: stateOf(n), more: moreOf(n), ranks: ranksHere(n, jobs), loss: lossOf(n, losses) }));
  rows.sort((a, b) => (b.state in urgent) - (a.state in urgent)); // what needs care comes first
  fill(table, rows, () => [
    make('thead', {}, make('tr', {}, ['Node', 'State', 'Ranks', 'If lost next'].map((h) => make('th', { scope: 'col' }, h)))),
    make('tbody', {}, rows.map((r) => make('tr', { class: levels[r.state] ?? 'good' },
      make('th', { scope: 'row' }, r.name), make('td', {}, make('i', { class: levels[r.state] ?? 'good' }), r.state + r.more),
      make('td', {}, r.ranks || '–'), make('td', {}, r.loss || '–')))),
  ]);
}

// showRecovery draws the steps of one recovery or move as a waterfall.
export function showRecovery(section, recoveries, chosen, choose, now) {
  const closed = recoveries.filter((r) => !r.open && !r.failed);
  section.hidden = closed.length === 0;
  if (section.hidden) return;
  const r = closed.find((c) => c.incarnation === chosen) ?? closed.at(-1);
  const [buttons, box] = [section.querySelector('#recoveries'), section.querySelector('#steps')];
  const recent = closed.slice(-8);
  const mixed = recent.some((c) => c.live) && recent.some((c) => !c.live);
  const title = mixed ? 'Moves and recoveries' : r.live ? 'Move' : 'Recovery';
  fill(section.querySelector('h3'), title, () => [title]);
  fill(buttons, [recent.map((c) => c.incarnation), r.incarnation, mixed], () => recent.length < 2 ? [] : recent.map((c) => make('button', {
    type: 'button', 'data-key': c.incarnation, 'aria-pressed': c === r ? 'true' : 'false', onclick: () => choose(c.incarnation),
  }, mixed ? (c.live ? 'move ' : 'recovery ') : '', clock(c.lostAt, now))));
  fill(box, [r.incarnation, r.ms, recoveryText(r)], () => waterfall(r, now));
}

function waterfall(r, now) {
  const all = steps(r);
  const from = Math.min(0, ...all.map((s) => s.from)), to = Math.max(...all.map((s) => s.to), from + 1);
  const percent = (t) => `${((t - from) / (to - from) * 100).toFixed(2)}%`;
  const rows = all.map((s) => {
    const bar = make('b', { class: s.key });
    bar.style.left = percent(s.from);
    bar.style.width = `${((s.to - s.from) / (to - from) * 100).toFixed(2)}%`;
    return make('li', { title: s.note }, make('span', {}, s.name), make('span', { class: 'track' }, bar), make('span', { class: 'ms' }, span(s.ms)));
  });
  const ahead = r.ms.ahead ? ` Before that, memory was copied for ${span(r.ms.ahead)} while ranks ran.` : '';
  const cost = r.live ? `${ahead} No work was repeated.` : r.ms.lost_work ? ` ${span(r.ms.lost_work)} of work were repeated.` : '';
  return [make('p', {}, `${clock(r.lostAt, now)}: ${recoveryText(r)}.${cost}`), make('ol', {}, rows)];
}

// showLimits lists what a return to the newest checkpoint would leave as it is.
export function showLimits(section, job, p) {
  const lines = [
    ...(p.outside ?? []).map((o) => `The connection of rank ${o.rank} to ${o.to} is reset.`),
    ...(p.stay?.outside ?? []).map((f) => `${f} is in none of the job's directories, and stays as it is.`),
    ...(p.stay?.notes ?? []), ...(job.notes ?? []),
    ...(p.unfit ?? []).map((u) => `${u.node} cannot take over${u.from?.length ? ` from ${list(u.from)}` : ''}: ${u.why}.`),
    p.silent, p.shared_nodes ? `On ${p.shared_nodes} ranks share processors, as there was no spare.` : '',
  ].filter(Boolean);
  section.hidden = lines.length === 0 || over(job);
  fill(section.querySelector('ul'), lines, () => [...new Set(lines)].map((l) => make('li', {}, l)));
}
