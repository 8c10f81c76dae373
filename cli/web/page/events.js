// What is kept of the events of a cluster, so that a page may stay open for months.

const most = 1000; // events of a job; beyond that its past is thinned
const recent = 300; // the newest ones of them, which stay as they are
const retold = 20000; // a stream that begins anew tells fewer than that again

export class Events {
  #jobs = new Map(); // by job: its events by seq
  #times = new Map(); // by seq: what was told, also of jobs that are forgotten
  #newest = 0;

  // take adds an event; false when it is known. When a seq has another time than before, this
  // is the story of another cluster.
  take(e) {
    const known = this.#times.get(e.seq);
    if (known === e.time) return false;
    if (known !== undefined) {
      this.#jobs.clear();
      this.#times.clear();
      this.#newest = 0;
    }
    this.#times.set(e.seq, e.time);
    if (this.#times.size > retold) this.#times.delete(this.#times.keys().next().value);
    this.#newest = Math.max(this.#newest, Date.parse(e.time));
    if (!e.job) return true;
    if (!this.#jobs.has(e.job)) this.#jobs.set(e.job, new Map());
    const mine = this.#jobs.get(e.job).set(e.seq, e);
    if (mine.size > most) thin(mine);
    return true;
  }

  // of returns the events of a job, ascending.
  of(job) { return [...this.#jobs.get(job)?.values() ?? []].sort((a, b) => a.seq - b.seq); }

  // newest is the time of the newest event in Unix ms, 0 when there is none.
  newest() { return this.#newest; }

  // jobs lists those of which something is known.
  jobs() { return [...this.#jobs.keys()]; }

  // forget drops the events of a job.
  forget(job) { this.#jobs.delete(job); }
}

// thin drops every second checkpoint of the past, of two the one with the shorter stall, and
// the oldest events if that is not enough.
function thin(events) {
  let other = null;
  for (const e of [...events.values()].slice(0, -recent)) {
    if (e.event !== 'checkpoint.committed') continue;
    if (other) events.delete((e.data.stall_ms > other.data.stall_ms ? other : e).seq);
    other = other ? null : e;
  }
  for (const seq of events.keys()) {
    if (events.size <= most) return;
    events.delete(seq);
  }
}
