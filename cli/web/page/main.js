// The page: asks the cluster, and shows what it says. Nothing is shown as newer than it is.

import { Api, Refused } from './api.js';
import { Chart } from './chart.js';
import { Events } from './events.js';
import { Outlook } from './outlook.js';
import { Output } from './output.js';
import { course, kinds } from './story.js';
import { answers, over } from './answers.js';
import { make, clock, long, count } from './text.js';
import { fill, showJobs, showAnswers, showNodes, showRecovery, showLimits, stateOf } from './panels.js';

const every = 2000; // ms between two looks; events bring others
const blink = 300; // ms for which the old is shown rather than nothing
const $ = (id) => document.getElementById(id);
const pause = (ms) => new Promise((done) => setTimeout(done, ms));

// token takes the key out of the address, so that it is not seen there and not in the
// history, and keeps it for this tab.
function token() {
  const given = location.hash.match(/^#([A-Z2-7]{20,})$/)?.[1];
  if (given) {
    sessionStorage.setItem('token', given);
    history.replaceState(null, '', location.pathname);
  }
  return sessionStorage.getItem('token') ?? '';
}

const api = new Api(token());
const chart = new Chart($('chart'), $('reading'));
const output = new Output($('lines'));
const outlook = new Outlook(api);
const state = {
  events: new Events(),
  nodes: [], jobs: [], job: null, protection: {},
  heard: 0, old: '', trouble: null, // of the newest look; heard is when an answer was new
  chosen: null, recovery: null, window: null, // what the user wants to see
};

// look asks for everything that is shown.
async function look() {
  const told = state.events.jobs();
  const [nodes, jobs] = await Promise.all([api.get('/v1/nodes?old=1'), api.get('/v1/jobs?old=1')]);
  const shown = jobs.body.find((j) => j.job === state.chosen) ?? jobs.body.findLast((j) => !over(j)) ?? jobs.body.at(-1);
  let job = null, protection = {};
  if (shown) {
    const path = `/v1/jobs/${shown.job}`;
    const [detail, how] = await Promise.all([api.get(`${path}?old=1`), api.get(`${path}/protection?old=1&known=?`)]);
    job = detail.body;
    protection = how.body;
  }
  const restarted = state.job && over(state.job) && job?.incarnation !== state.job.incarnation; // it keeps its number
  const changed = job?.job !== state.job?.job || restarted;
  const old = nodes.old || jobs.old;
  Object.assign(state, { nodes: nodes.body, jobs: jobs.body, job, protection, old, trouble: null });
  if (!old) {
    state.heard = api.now();
    told.filter((id) => !jobs.body.some((j) => j.job === id)).forEach((id) => state.events.forget(id));
  }
  if (changed) follow(job);
  const foreseen = outlook.ask(nodes.body, jobs.body, old !== '').then((news) => news && show());
  await Promise.race([foreseen, pause(blink)]);
}

let asked = null; // a look that is under way
let again = false; // something has changed since it began

// refresh looks at once, or right after the look that is under way.
function refresh() {
  again = asked !== null;
  asked ??= look().catch((e) => {
    if (!(e instanceof Refused)) throw e;
    state.trouble = e;
  }).finally(() => {
    asked = null;
    show();
    if (again) refresh();
  });
  return asked;
}

// whileSeen runs task again and again while somebody looks at this tab: others ask nothing.
async function whileSeen(task, stop) {
  while (!stop?.aborted) {
    if (document.hidden) {
      await new Promise((done) => document.addEventListener('visibilitychange', done, { once: true }));
      continue;
    }
    const seen = new AbortController();
    const hide = () => document.hidden && seen.abort();
    document.addEventListener('visibilitychange', hide);
    const pauseAfter = await task(AbortSignal.any([seen.signal, ...(stop ? [stop] : [])])).catch((e) => {
      if (e instanceof Refused) return 1000;
      throw e;
    });
    document.removeEventListener('visibilitychange', hide);
    if (pauseAfter === null) return;
    await pause(pauseAfter);
  }
}

// events follows what happens. A stream that begins anew tells everything again.
async function events(stop) {
  const take = (e) => state.events.take(e) && refresh();
  await api.lines('/v1/events?old=1', take, stop); // also while nobody leads
  await api.lines('/v1/events?follow=1', take, stop);
  return 0;
}

let following = new AbortController();

// follow shows the output of a job from now on.
function follow(job) {
  following.abort();
  following = new AbortController();
  output.clear(job?.ranks ?? 1);
  if (!job) return;
  whileSeen(async (stop) => {
    const end = await api.lines(`/v1/jobs/${job.job}/output?${output.query()}`, (frame) => output.take(frame), stop);
    $('more').textContent = end.lost ?? '';
    return over(state.job ?? job) ? null : 1000;
  }, following.signal);
}

const windows = [['1 min', 60e3], ['10 min', 600e3], ['1 h', 3600e3], ['1 d', 86400e3], ['All', Infinity]];

// showWindows offers the spans of time that are shorter than the run.
function showWindows(run) {
  const offered = windows.filter(([, ms]) => ms < run || ms === Infinity);
  const wanted = state.window ?? (run <= 3600e3 ? Infinity : 3600e3);
  const now = offered.find(([, ms]) => ms === wanted) ?? offered.at(-1);
  fill($('span'), [offered, now], () => offered.length < 2 ? [] : offered.map(([name, ms]) => make('button', {
    type: 'button', 'data-key': name, 'aria-pressed': ms === now[1] ? 'true' : 'false', onclick: () => { state.window = ms; show(); },
  }, name)));
  return now[1];
}

const answered = () => state.heard > 0 || state.old !== '';

// show draws what is known. While nothing new is heard, time stands still here, too.
function show() {
  const late = state.trouble !== null || state.old !== '';
  const now = late ? Math.max(state.heard, state.events.newest()) : api.now();
  showTrouble();
  showCluster(now, late);
  showJobs($('jobs'), state.jobs, state.job?.job, choose);
  $('job').hidden = $('output').hidden = !state.job;
  $('nodes').hidden = state.nodes.length === 0;
  const losses = outlook.of(state.jobs.find((j) => j.job === state.job?.job), state.nodes);
  showNodes($('nodes').querySelector('table'), state.nodes, state.jobs, losses ?? []);
  showEmpty();
  document.body.classList.toggle('late', late);
  if (!state.job) {
    $('recovery').hidden = $('limits').hidden = true;
    return;
  }
  const { job, protection } = state;
  const told = course(state.events.of(job.job), job, now);
  fill($('name'), [job.name, job.job, job.spec.argv], () => [job.name, make('span', {}, ` job ${job.job}`), make('code', {}, job.spec.argv.join(' '))]);
  const all = answers({ job, course: told, nodes: state.nodes, protection, losses, now, silence: state.trouble ? 'silent' : state.old ? 'old' : null });
  showAnswers($('answers'), all);
  document.title = `${all[0].value}: ${job.name} – lampause`;
  const run = Math.max(told.until - told.begun, 1000);
  const span = Math.min(showWindows(run), run);
  chart.show(told, told.until - span, told.until, now);
  showLegend(told);
  showRecovery($('recovery'), told.recoveries, state.recovery, (r) => { state.recovery = r; show(); }, now);
  showLimits($('limits'), job, protection);
}

// showLegend explains the colours that are there.
function showLegend(told) {
  const there = Object.keys(kinds).filter((k) => told.pods.some((p) => p.parts.some((part) => part.kind === k && (k !== 'starts' || part.to - part.from > (told.until - told.begun) / 100))));
  fill($('legend'), [there, told.abandoned.length > 0, told.cut], () => [
    ...there.map((k) => make('li', {}, make('i', { class: k }), kinds[k])),
    told.abandoned.length ? make('li', {}, make('i', { class: 'abandoned' }), 'move given up') : null,
    told.cut ? make('li', {}, `what was before ${clock(told.begun, api.now())} is not kept`) : null].filter(Boolean));
}

function showCluster(now, late) {
  const alive = state.nodes.filter((n) => n.state === 'alive');
  const having = (what) => alive.filter((n) => stateOf(n) === what).length;
  const spares = having('spare');
  const closed = ['draining', 'drained'].filter(having).map((what) => `, ${having(what)} ${what}`).join('');
  $('cluster').textContent = state.nodes.length === 0 ? '' : `${count(alive.length, 'node')} alive` + (spares ? `, ${spares === 1 ? 'one of them a spare' : `${spares} of them spares`}` : ', no spare') + closed;
  $('heard').textContent = !answered() ? '' : now === 0 ? 'from when this is, is not known' : late ? `as of ${clock(now, api.now())}, ${long(api.now() - now)} ago` : `live, ${clock(now)}`;
}

function showTrouble() {
  const t = state.trouble;
  const text = t === null ? state.old.replace(/^./, (c) => c.toUpperCase()) : {
    gone: 'This page is not served any more: `lam web` has ended, or the way to it is cut. Start it again and open the address that it prints.',
    key: 'This tab does not know the key of the page. Open the whole address that `lam web` printed.',
  }[t.kind] ?? (!answered() ? '' : t.message.startsWith('no lamd answers') ? 'No daemon of the cluster answers.' : `The cluster does not answer: ${t.message}`);
  $('trouble').hidden = text === '';
  if ($('trouble').textContent !== text) $('trouble').textContent = text;
}

// showEmpty says what to do where there is nothing to show yet.
function showEmpty() {
  const none = !answered() && state.trouble?.kind === 'silent';
  const idle = answered() && !state.job;
  $('empty').hidden = !none && !idle;
  fill($('empty'), [none, idle], () => none ? [
    make('h2', {}, 'No cluster answers'), make('p', {}, 'A first one, four nodes and a spare on this machine:'), make('pre', {}, 'lam boot --local 4 --spares 1'),
    make('p', {}, 'It appears here as soon as it is there.')] : [
    make('h2', {}, 'No job yet'), make('p', {}, 'The cluster is ready. Start a program, and it appears here:'), make('pre', {}, 'mpirun -n 4 ./program')]);
}

function choose(id) {
  state.chosen = id;
  state.recovery = null;
  refresh();
}

whileSeen(events);
whileSeen(() => refresh().then(() => state.trouble?.kind === 'key' ? null : every));
setInterval(() => document.hidden || state.trouble?.kind === 'key' || show(), 1000);
