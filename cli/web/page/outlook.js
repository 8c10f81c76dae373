// What the loss of each node would mean. The leader finds that out by trying each, which takes
// it seconds in a large cluster. So it is asked only when something has changed, and not again
// until it has had nine times as long for other things.

import { Refused } from './api.js';

const patience = 60000; // ms for an answer
const rest = 10000; // ms after a refusal

export class Outlook {
  #api; #busy = false; #next = 0;
  #losses = []; #known = ''; #basis = new Map(); // the newest answer, and what it is of

  constructor(api) { this.#api = api; }

  // of returns what losses would mean for a job of the list; null while nobody knows.
  of(job, nodes) {
    return job && this.#basis.get(job.job) === basis(job, nodes) ? this.#losses.filter((l) => l.job === job.job) : null;
  }

  // ask brings the answer up to date; false when there is no new one. old allows one of a
  // daemon that does not lead.
  async ask(nodes, jobs, old) {
    const all = JSON.stringify([nodes, jobs.map(traits)]);
    const begun = performance.now();
    if (this.#busy || all === this.#known || begun < this.#next) return false;
    this.#busy = true;
    try {
      this.#losses = (await this.#api.get(old ? '/v1/spares?old=1' : '/v1/spares', patience)).body.losses;
      this.#basis = new Map(jobs.map((j) => [j.job, basis(j, nodes)]));
      this.#known = all;
      this.#next = performance.now() + 9 * (performance.now() - begun);
      return true;
    } catch (e) {
      if (!(e instanceof Refused)) throw e;
      this.#next = performance.now() + rest;
      return false;
    } finally {
      this.#busy = false;
    }
  }
}

const traits = (job) => [job.job, job.state, job.epoch > 0, job.protected, job.placement];

// basis is what an answer for one job must not be older than. What other jobs do may change
// it, too, but happens all the time in a large cluster.
const basis = (job, nodes) => JSON.stringify([traits(job), nodes.map((n) => [n.node, n.state, n.role, n.drained])]);
