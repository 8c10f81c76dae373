// The API of lamd (docs/events.md, package control), as `lam web` passes it on.

// Refused is an answer that says no. Kind is what the page does about it: "key" (this tab
// does not know the token), "gone" (`lam web` has ended), "silent" (no daemon answers, or
// nobody leads), "other".
export class Refused extends Error {
  constructor(kind, text) {
    super(text);
    this.kind = kind;
  }
}

const patience = 8000; // ms for an answer, unless the caller has more
const beat = 4000; // ms in which a stream gives a sign of life, at least

export class Api {
  #token;
  #ahead = 0; // of the cluster's clock before that of the browser, ms

  constructor(token) { this.#token = token; }

  // now is the time of the cluster, as its events have it.
  now() { return Date.now() + this.#ahead; }

  // get returns an answer, and why it is an old one ("" when it is not).
  async get(path, wait = patience) {
    const answer = await this.#ask(path, AbortSignal.timeout(wait));
    try {
      return { body: await answer.json(), old: answer.headers.get('X-Lam-Old') ?? '' };
    } catch {
      throw new Refused('silent', 'an answer was cut short');
    }
  }

  // lines hands each line of a stream to take, until the stream ends or stop is aborted.
  async lines(path, take, stop) {
    const quiet = new AbortController();
    const answer = await this.#ask(path, AbortSignal.any([stop, quiet.signal]));
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = '';
    for (;;) {
      const timer = setTimeout(() => quiet.abort(), beat);
      let part;
      try {
        part = await reader.read();
      } catch {
        throw new Refused('silent', 'a stream was cut');
      } finally {
        clearTimeout(timer);
      }
      if (part.done) throw new Refused('silent', 'a stream was cut');
      const all = (rest + part.value).split('\n');
      rest = all.pop();
      for (const line of all) {
        if (line === '') continue; // a sign of life
        const value = JSON.parse(line);
        if (value.end) return value;
        take(value);
      }
    }
  }

  async #ask(path, signal) {
    let answer;
    try {
      answer = await fetch(path, { signal, headers: { Authorization: `Bearer ${this.#token}` } });
    } catch (e) {
      throw new Refused(e.name === 'TypeError' ? 'gone' : 'silent', String(e.message ?? e));
    }
    const clock = Number(answer.headers.get('X-Lam-Clock'));
    if (clock) this.#ahead = clock - Date.now();
    if (answer.ok) return answer;
    const { error, code } = await answer.json().catch(() => ({ error: answer.statusText }));
    throw new Refused(answer.status === 503 ? 'silent' : code === 'forbidden' ? 'key' : 'other', error);
  }
}
