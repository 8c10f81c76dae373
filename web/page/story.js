// The story of a job, told from its events and its record: pure functions, without a clock.
//
// All times are Unix ms of the cluster. A course is
//
//	{ begun, until, cut, pods, marks, epochs, recoveries }
//
// cut says that events from before begun are not kept any more. Each pod has parts, one
// after the other: { from, to, kind, node }. The kinds are in legend.

export const kinds = {
  starts: 'starting',
  runs: 'computing',
  again: 'computed, then taken back',
  back: 'rolled back in place',
  lost: 'lost, rebuilt on another node',
  still: 'standing still',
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
    cut: !submitted && (!job.submitted || Date.parse(job.submitted) < begun - 1000),
    pods: job.placement.map((pod) => ({ ...pod, parts: partsOf(pod, { begun, until, recoveries, pauses }) })),
  };
}

// recoveriesOf lists what took ranks back to an epoch, oldest first. One that did not get
// through and the next are one: nothing ran in between.
function recoveriesOf(events, job, until) {
  const out = [];
  let open = null;
  for (const e of events) {
    const d = e.data ?? {};
    switch (e.event) {
      case 'job.restarted':
        open = { at: ms(e), cause: 'restart', pods: job.placement.map((p) => p.pod), from: [] };
        break;
      case 'recovery.begun':
      case 'recovery.waiting':
        open = { at: open?.at ?? ms(e), cause: d.cause, pods: d.pods ?? [], from: d.from ?? [], waits: e.event === 'recovery.waiting' };
        break;
      case 'recovery.done':
        out.push(done({ ...d, epoch: e.epoch ?? 0, at: ms(e), cause: open?.cause, ms: stepsMS(d) }));
        open = null;
        break;
      case 'job.ended':
        if (open) out.push({ ...open, lostAt: open.at, end: ms(e), failed: true, to: [], ms: {} });
        open = null;
    }
  }
  if (open) out.push({ ...open, lostAt: open.at, end: until, open: true, to: [], ms: {} });
  const known = new Set(out.map((r) => r.incarnation));
  const older = job.bills.filter((b) => b.at_ms && !known.has(b.incarnation)).map((b) => done({ ...b, at: b.at_ms }));
  return [...older, ...out].sort((a, b) => a.end - b.end);
}

// done is a recovery whose bill is known.
function done({ incarnation, epoch, cause, pods, lost, spares, ms, at }) {
  const decided = at - (ms.total ?? 0);
  const lostAt = decided - (ms.detect ?? 0);
  return { incarnation, epoch, cause: cause ?? '', pods: pods ?? [], from: lost ?? [], to: spares ?? [], ms, end: at, decided, lostAt, workFrom: lostAt - (ms.lost_work ?? 0) };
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
// is below it.
function partsOf(pod, { begun, until, recoveries, pauses }) {
  const cover = [{ from: begun, to: until, kind: 'runs' }, ...pauses];
  for (const r of recoveries) {
    if (r.workFrom < r.lostAt) cover.push({ from: r.workFrom, to: r.lostAt, kind: 'again' });
    cover.push({ from: r.lostAt, to: r.end, kind: r.pods.includes(pod.pod) ? 'lost' : 'back', recovery: r });
  }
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

// nodeAt says where a pod was: it is where the job's record has it, and every recovery
// since then brought it there from elsewhere.
function nodeAt(pod, recoveries, at) {
  const next = recoveries.find((r) => r.end > at && r.pods.includes(pod.pod) && r.from.length > 0);
  return next ? next.from[next.pods.indexOf(pod.pod)] : pod.node;
}

// steps lays out what a recovery did, from the loss on: { name, from, to, ms, note }, in ms
// after the decision. Each step begins when what it waits for has ended (docs/events.md).
export function steps(recovery) {
  const m = { detect: 0, agree: 0, fence: 0, total: 0, release: 0, ...recovery.ms };
  const out = [];
  const add = (name, from, key, note) => {
    if (m[key] > 0) out.push({ name, key, from, to: from + m[key], ms: m[key], note });
    return from + (m[key] ?? 0);
  };
  add('noticed', -m.detect, 'detect', 'from the first sign to the decision');
  const begun = add('agreed', 0, 'agree', 'a majority has it in the log');
  const still = add('survivors stop', begun, 'stop', 'their processes are frozen');
  const staged = add('image at hand', begun, 'stage', 'where lost ranks are rebuilt');
  const built = add('new pod', begun, 'start', 'namespaces and network of the lost ranks');
  let ready = still;
  if (m.files !== undefined) {
    ready = add('lost node fenced', Math.max(still, built), 'fence', 'until it certainly computes no more');
    ready = add('files go back', ready, 'files', 'to how they were at the epoch');
  }
  const back = add('rolled back', ready, 'rollback', 'the ranks on living nodes, in place');
  const there = add('lost ranks rebuilt', m.files === undefined ? Math.max(staged, built) : Math.max(ready, staged), 'restore', 'from the image');
  if (m.files === undefined) add('lost node fenced', Math.max(back, there), 'fence', 'until it certainly computes no more');
  add('released', Math.max(0, m.total - m.release), 'release', 'all ranks go on together');
  return out;
}
