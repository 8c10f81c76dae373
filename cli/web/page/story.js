// The story of a job, told from its events and its record: pure functions, without a clock.
//
// All times are Unix ms of the cluster. A course is
//
//	{ begun, until, cut, pods, epochs, recoveries, abandoned }
//
// cut says that events from before begun are not kept any more. Each pod has parts, one
// after the other: { from, to, kind, node }. As in the API, recoveries include moves: those
// are live, and take no rank back. abandoned are the moves that were given up: { at, reason }.

// kinds has the words of the legend for each kind of part.
export const kinds = {
  runs: 'computing',
  moved: 'moved live',
  held: 'paused for a move',
  again: 'taken back and repeated',
  back: 'rolled back in place',
  rebuilt: 'rolled back and moved',
  lost: 'lost with its node, then rebuilt',
  still: 'stands still',
  starts: 'starting',
};

const ms = (event) => Date.parse(event.time);

// course tells how the job went, as far as its events (ascending) and its record know.
export function course(mine, job, now) {
  const submitted = mine.find((e) => e.event === 'job.submitted');
  const ended = job.ended ? Date.parse(job.ended) : null;
  const until = ended ?? now;
  const recoveries = recoveriesOf(mine, job, until);
  const first = submitted ? ms(submitted) : mine.length ? ms(mine[0]) : until;
  const epochs = epochsOf(mine, job);
  const begun = Math.min(first, until, ...recoveries.map((r) => r.lostAt));
  const pauses = pausesOf(mine, until);
  return {
    begun, until, epochs, recoveries,
    abandoned: mine.filter((e) => e.event === 'move.abandoned').map((e) => ({ at: ms(e), reason: e.data.reason })),
    cut: !submitted && (!job.submitted || Date.parse(job.submitted) < begun - 1000),
    pods: job.placement.map((pod) => ({ ...pod, parts: partsOf(pod, { begun, until, recoveries, pauses }) })),
  };
}

// recoveriesOf lists what moved ranks or took them back to an epoch, oldest first. One that did
// not get through and the next are one: nothing ran in between. wasMove says that it began as a
// move, and fell back to a rollback.
function recoveriesOf(events, job, until) {
  const out = [];
  let open = null;
  for (const e of events) {
    const d = e.data ?? {};
    switch (e.event) {
      case 'job.restarted':
        open = { at: ms(e), cause: 'restart', pods: job.placement.map((p) => p.pod), unharmed: [], from: [] };
        break;
      case 'recovery.begun':
      case 'recovery.waiting':
        open = attempt(e, open);
        break;
      case 'recovery.done': {
        const cause = open?.cause ?? job.bills.find((b) => b.incarnation === d.incarnation)?.cause;
        out.push(done({ ...d, epoch: e.epoch ?? 0, at: ms(e), cause, wasMove: open?.wasMove, since: open?.retried && open.at, ms: stepsMS(d) }));
        open = null;
        break;
      }
      case 'job.ended':
        if (open) out.push({ ...open, lostAt: open.at, end: ms(e), failed: true, to: [], ms: {} });
        open = null;
    }
  }
  const billed = job.bills.some((b) => b.at_ms && b.incarnation >= open?.incarnation); // the record is ahead of the events
  if (open && !billed) out.push({ ...open, lostAt: open.at, end: until, open: true, to: [], ms: {} });
  const known = new Set(out.map((r) => r.incarnation));
  const older = job.bills.filter((b) => b.at_ms && !known.has(b.incarnation)).map((b) => done({ ...b, at: b.at_ms }));
  return [...older, ...out].sort((a, b) => a.end - b.end);
}

// attempt is a recovery that has begun, perhaps in place of another. It keeps the causes of those
// before it: after a move, the one for a lost node is replaced as a matter of course.
function attempt(e, before) {
  const d = e.data;
  const causes = [...new Set([...(before?.live ? [] : before?.causes ?? []), d.cause])];
  return {
    at: before?.at ?? ms(e), retried: !!before, incarnation: d.incarnation, causes, cause: causes.join('; then '),
    pods: d.pods ?? [], unharmed: d.unharmed ?? [], from: d.from ?? [],
    live: d.live, wasMove: before?.live || before?.wasMove, waits: e.event === 'recovery.waiting',
  };
}

// done is a recovery whose bill is known. That is of its last attempt; since is when the first began.
function done({ incarnation, epoch, cause, live, wasMove, since, pods, unharmed, lost, spares, ms, at }) {
  const decided = at - (ms.total ?? 0);
  const noticed = decided - (ms.detect ?? 0);
  const lostAt = since ? Math.min(noticed, wasMove ? since : since - (ms.detect ?? 0)) : noticed;
  return {
    incarnation, epoch, cause: cause ?? '', live, wasMove, pods: pods ?? [], unharmed: unharmed ?? [], from: lost ?? [], to: spares ?? [],
    ms, end: at, decided, lostAt, workFrom: noticed - (ms.lost_work ?? 0),
  };
}

function stepsMS(data) {
  return Object.fromEntries(Object.entries(data).filter(([k]) => k.endsWith('_ms')).map(([k, v]) => [k.slice(0, -3), v]));
}

// epochsOf lists the checkpoints, oldest first: at is when ranks stood still for it, from
// where they would go on, and it was safe so much later.
function epochsOf(events, job) {
  const out = new Map(job.epochs.map((e) => [e.epoch, { epoch: e.epoch, at: Date.parse(e.time), bytes: e.bytes, fresh: e.new_bytes, stall: e.stall_ms }]));
  for (const e of events) {
    if (e.event !== 'checkpoint.committed') continue;
    const d = e.data, later = (d.write_ms ?? 0) + d.stall_ms;
    out.set(e.epoch, { epoch: e.epoch, at: ms(e) - later, later, bytes: d.bytes, fresh: d.new_bytes ?? d.bytes, stall: d.stall_ms });
  }
  return [...out.values()].sort((a, b) => a.epoch - b.epoch);
}

// pausesOf lists when the job stood still because somebody wanted that, or had ended.
function pausesOf(events, until) {
  const opens = { 'job.submitted': 'starts', 'job.suspended': 'still', 'job.yielded': 'still', 'job.ended': 'over' };
  const closes = ['job.running', 'job.resumed', 'job.returned', 'job.restarted', 'job.ended'];
  const out = [];
  let open = null;
  for (const e of events) {
    if (open && closes.includes(e.event)) {
      out.push({ ...open, to: ms(e) });
      open = null;
    }
    if (opens[e.event]) open = { from: ms(e), kind: opens[e.event] };
  }
  if (open && open.from < until) out.push({ ...open, to: until });
  return out;
}

// partsOf lays the course of a pod out without gaps. What comes later in cover hides what
// is below it: work that is taken back does not hide the moves and recoveries in its time.
function partsOf(pod, { begun, until, recoveries, pauses }) {
  const cover = [
    { from: begun, to: until, kind: 'runs' }, ...pauses,
    ...recoveries.filter((r) => r.workFrom < r.lostAt).map((r) => ({ from: r.workFrom, to: r.lostAt, kind: 'again' })),
    ...recoveries.map((r) => ({ from: r.lostAt, to: r.end, kind: kindIn(r, pod.pod) })),
  ];
  const edges = [...new Set(cover.flatMap((c) => [c.from, c.to]))].filter((t) => t >= begun && t <= until).sort((a, b) => a - b);
  const parts = [];
  for (let i = 0; i + 1 < edges.length; i++) {
    const top = cover.findLast((c) => c.from <= edges[i] && c.to >= edges[i + 1]);
    const part = { from: edges[i], to: edges[i + 1], kind: top.kind, node: nodeAt(pod, recoveries, edges[i]) };
    const last = parts.at(-1);
    if (last && last.kind === part.kind && last.node === part.node) last.to = part.to;
    else if (part.kind !== 'over') parts.push(part);
  }
  return parts;
}

// kindIn says what a recovery did to a pod.
function kindIn(r, pod) {
  const i = r.pods.indexOf(pod);
  if (r.live) return i < 0 ? 'held' : 'moved';
  if (i < 0) return 'back';
  if (!r.unharmed.includes(pod)) return 'lost';
  return r.to[i] && r.to[i] !== r.from[i] ? 'rebuilt' : 'back';
}

// nodeAt says where a pod was: it is where the job's record has it, and every recovery
// since then brought it there from elsewhere.
function nodeAt(pod, recoveries, at) {
  const next = recoveries.find((r) => r.end > at && r.pods.includes(pod.pod) && r.from.length > 0);
  return next ? next.from[next.pods.indexOf(pod.pod)] : pod.node;
}

// steps lays out what a recovery did, from the loss on: { name, from, to, ms, note }, in ms
// after the decision, or for a move after its pause began. Each step begins when what it waits
// for has ended (docs/events.md).
export function steps(recovery) {
  const m = { detect: 0, agree: 0, fence: 0, total: 0, release: 0, ...recovery.ms };
  const out = [];
  const add = (name, from, key, note) => {
    if (m[key] > 0) out.push({ name, key, from, to: from + m[key], ms: m[key], note });
    return from + (m[key] ?? 0);
  };
  (recovery.live ? moveSteps : rollbackSteps)(add, m, recovery.pods.every((p) => recovery.unharmed.includes(p)));
  add('released', Math.max(0, m.total - m.release), 'release', 'all ranks go on together');
  return out;
}

function moveSteps(add, m) {
  const frozen = add('ranks stop', 0, 'freeze', 'all are frozen where they are');
  const sent = add('last changes sent', frozen, 'send', 'the rest of the memory was copied while ranks ran');
  const begun = add('agreed', sent, 'agree', 'a majority has it in the log');
  const still = add('old pod stops', begun, 'stop', 'it computes no more');
  const built = add('new pod', begun, 'start', 'namespaces and network of the ranks that move');
  const ready = m.files === undefined ? still : add('files handed over', Math.max(still, built), 'files', 'none of them goes back');
  add('others reconnect', ready, 'rollback', 'the ranks that stay; none goes back');
  add('ranks take over', Math.max(ready, built), 'restore', 'on the new node, from the copied memory');
}

// unharmed says that no rank was lost.
function rollbackSteps(add, m, unharmed) {
  const [ranks, node, others] = unharmed ? ['ranks', 'old pod', 'other ranks'] : ['lost ranks', 'lost node', 'survivors'];
  add('noticed', -m.detect, 'detect', 'from the first sign to the decision');
  const begun = add('agreed', 0, 'agree', 'a majority has it in the log');
  const still = add(`${others} stop`, begun, 'stop', 'their processes are frozen');
  const staged = add('image at hand', begun, 'stage', `where ${ranks} are rebuilt`);
  const built = add('new pod', begun, 'start', `namespaces and network of the ${ranks}`);
  let ready = still;
  if (m.files !== undefined) {
    ready = add(`${node} fenced`, Math.max(still, built), 'fence', 'until it certainly computes no more');
    ready = add('files go back', ready, 'files', 'to how they were at the epoch');
  }
  const back = add('rolled back', ready, 'rollback', 'the ranks that stay, in place');
  const there = add(`${ranks} rebuilt`, m.files === undefined ? Math.max(staged, built) : Math.max(ready, staged), 'restore', 'from the image');
  if (m.files === undefined) add(`${node} fenced`, Math.max(back, there), 'fence', 'until it certainly computes no more');
}
