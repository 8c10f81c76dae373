// The three answers at the top: does the job live, is it protected, how old is its newest
// checkpoint? Pure functions. Levels are "good", "care", "bad" and "" for what is over.

import { span, long, size, clock, count, list } from './text.js';

// answers returns [{ name, value, detail, level }]. course is that of story.js; protection
// and losses are what the API says of this job, and losses are null while it is not known.
// silence is null while the cluster answers, "old" when nobody leads it, and "silent" when
// nothing is heard: all is as of now then.
export function answers({ job, course, nodes, protection, losses, now, silence }) {
  if (over(job)) return [stateOf(job, course, now), recoveriesOf(job, course), epochsOf(job, course, now)];
  const all = [stateOf(job, course, now, nodes, protection), safetyOf(job, protection, losses), epochOf(job, course, now)];
  if (silence === null) return all;
  const [state, safety, epoch] = all;
  const was = (a) => a.value === unknown ? a : { name: a.name, value: unknown, detail: `${a.value} at ${clock(now)}`, level: 'care' };
  const newest = newestOf(job, course);
  return [
    { ...was(state), detail: was(state).detail + (silence === 'old' ? '. While nobody leads the cluster, ranks stand still' : '') },
    was(safety), newest ? { ...epoch, value: clock(newest.at, now), level: '' } : epoch];
}

const unknown = 'Not known';

// newestOf returns the checkpoint to which a job would go back. A recovery drops those after
// the one that it took, so it need not be the last that was made; of a job that has ended, and
// keeps none, it is that.
const newestOf = (job, course) => course.epochs.find((e) => e.epoch === job.epoch) ?? (over(job) ? course.epochs.at(-1) : undefined);

export const over = (job) => job.state === 'DONE' || job.state === 'FAILED';

// The API counts moves, and the restarts of a stopped job, among its recoveries.
const recovered = (job) => job.recoveries - (job.restarts ?? 0) - (job.moves ?? 0);

function stateOf(job, course, now, nodes, protection) {
  const name = 'Job';
  const begun = job.submitted ? Date.parse(job.submitted) : course.begun;
  if (over(job)) return { name, ...endOf(job, begun, course.until, now) };
  const since = `for ${long(now - begun)}`;
  const survived = (recovered(job) ? `, ${count(recovered(job), 'recovery', 'recoveries')}` : '') + (job.moves ? `, ${count(job.moves, 'move')}` : '');
  const drained = nodes.filter((n) => n.drained && n.state === 'alive');
  switch (job.state) {
    case 'STARTING':
      return { name, value: 'Starting', detail: since, level: 'good' };
    case 'RECOVERING':
      return { name, ...recoveringOf(job, course, drained) };
    case 'SUSPENDED':
      return { name, value: 'Stands still', detail: job.yields_to ? `until urgent job ${job.yields_to} has ended` : `suspended; lam resume ${job.job}`, level: 'care' };
  }
  if (job.silent) return { name, value: 'Running', detail: job.silent, level: 'care' };
  const leaves = drained.filter((n) => n.job.includes(job.job)).map((n) => n.node);
  const draining = leaves.length ? `; draining ${list(leaves)}` : '';
  if (protection.stranded) return { name, value: 'Running', detail: `${since}${survived}${draining}; ${protection.stranded}`, level: 'care' };
  return { name, value: 'Running', detail: since + survived + draining, level: 'good' };
}

// recoveringOf says why all ranks stand. Events may be behind the job's record, or ahead of it.
function recoveringOf(job, course, drained) {
  const open = course.recoveries.findLast((r) => (r.open || r.incarnation === job.incarnation) && !r.live === !job.moving);
  if (job.moving) return { value: 'Moving', detail: `${open?.cause ? `${open.cause}; ` : ''}no rank is rolled back`, level: 'good' };
  const cause = (open?.wasMove ? 'a move failed: ' : '') + (open?.cause || 'ranks are rolled back');
  if (!open?.waits) return { value: 'Recovering', detail: cause, level: 'care' };
  return { value: 'Waits for a spare', detail: `${cause}. All ranks stand still until a node is free: lam grow, lam revive${drained.length ? ', lam drain --off' : ''}`, level: 'bad' };
}

function endOf(job, begun, ended, now) {
  const took = `ran ${long(ended - begun)}, ended ${long(now - ended)} ago`;
  if (job.state === 'DONE') return { value: 'Done', detail: took, level: '' };
  const why = job.reason || failedRanks(job.exits ?? []);
  if (job.exit_code === 75 && job.epoch) return { value: 'Stopped', detail: [why, took].filter(Boolean).join('; '), level: 'care' };
  return { value: `Failed, exit code ${job.exit_code}`, detail: [why, took].filter(Boolean).join('; '), level: 'bad' };
}

function failedRanks(exits) {
  const bad = exits.filter((e) => e.code || e.signal);
  if (bad.length === 0) return '';
  const first = bad[0];
  return `rank ${first.rank} ended with ${first.signal ? `signal ${first.signal}` : `exit code ${first.code}`}` + (bad.length > 1 ? `, and ${bad.length - 1} more` : '');
}

// recoveriesOf and epochsOf say of an ended job what it went through.
function recoveriesOf(job, course) {
  const sum = (all, part) => span(all.reduce((ms, r) => ms + part(r), 0));
  const stood = (r) => r.end - r.lostAt;
  const back = course.recoveries.filter((r) => !r.live && r.cause !== 'restart');
  const costs = [
    recovered(job) && `${sum(back, stood)} of standing still, ${sum(back, (r) => r.ms.lost_work ?? 0)} of work repeated`,
    job.moves && `${count(job.moves, 'move')} without a rollback, paused for ${sum(course.recoveries.filter((r) => r.live), stood)}`,
  ];
  return { name: 'Recoveries', value: recovered(job) ? String(recovered(job)) : 'None', detail: costs.filter(Boolean).join('; '), level: '' };
}

function epochsOf(job, course, now) {
  const newest = newestOf(job, course);
  if (!newest) return { name: 'Newest checkpoint', value: 'None', detail: '', level: '' };
  const restart = job.epoch ? `; the job can go on from there: lam restart ${job.job}` : '';
  return { name: 'Newest checkpoint', value: clock(newest.at, now), detail: `epoch ${newest.epoch}, ${size(newest.bytes)}${restart}`, level: '' };
}

function safetyOf(job, protection, losses) {
  const name = 'Loss of a node';
  if (protection.exposed) return { name, value: job.epoch ? 'Checkpoints fail' : 'Not protected', detail: protection.exposed, level: 'bad' };
  if (!job.spec.ckpt_interval_ns) return { name, value: 'Not protected', detail: 'the job was started without checkpoints', level: 'bad' };
  if (!job.epoch) return { name, value: 'No checkpoint yet', detail: `the first checkpoint comes ${span(every(job))} after the start`, level: 'care' };
  if (!losses) return { name, value: 'Being checked', detail: 'what it would mean is being found out', level: '' };
  const worst = ['ends', 'stands-still', 'waits', 'yields', 'shares'].map((fate) => losses.filter((l) => l.fate === fate)).find((l) => l.length);
  if (worst) return { name, ...worstOf(worst, worst.length === losses.length ? 'any node' : list(worst.map((l) => l.node))) };
  if (job.protected === 'AT_RISK') return { name, value: 'Few copies', detail: 'the newest checkpoint has fewer copies than the job asks for: nodes that are lost together may end it', level: 'care' };
  const spares = [...new Set(losses.flatMap((l) => l.to ?? []))];
  return { name, value: 'Protected', detail: spares.length ? `whichever node is lost next, its ranks go to ${list(spares)}` : 'the job goes on', level: 'good' };
}

// worstOf says what the loss of some nodes would mean.
function worstOf(losses, nodes) {
  const why = losses[0].why ? `: ${losses[0].why}` : '';
  switch (losses[0].fate) {
    case 'ends': return { value: 'Not protected', detail: `the loss of ${nodes} ends the job${why && `, which would report${why}`}`, level: 'bad' };
    case 'stands-still': return { value: 'Protected in part', detail: `after the loss of ${nodes} nobody would lead the cluster, and the job waits until it is back`, level: 'care' };
    case 'waits': return { value: 'Protected, no spare', detail: `after the loss of ${nodes} the job waits${why || ' for a spare'}`, level: 'care' };
    case 'yields': return { value: 'Protected, may wait', detail: `after the loss of ${nodes} it stands still for an urgent job`, level: 'care' };
  }
  return { value: 'Protected, no spare', detail: `after the loss of ${nodes} ranks share processors`, level: 'care' };
}

const every = (job) => (job.pace?.every_ns ?? job.spec.ckpt_interval_ns) / 1e6;

function epochOf(job, course, now) {
  const name = 'Newest checkpoint';
  const newest = newestOf(job, course);
  if (!newest) return { name, value: 'None', detail: '', level: 'care' };
  const facts = `epoch ${newest.epoch}, ${size(newest.bytes)}; ranks stood still for ${span(newest.stall)}`;
  const late = now - newest.at > 3 * every(job) + 10000;
  return { name, value: `${long(now - newest.at)} ago`, detail: `${facts}; one every ${long(every(job))}`, level: late ? 'care' : 'good' };
}
