// Shows the newest lines that the ranks of a job print. What they print is text: it is never
// made HTML, and of the orders for terminals only the return to the start of a line is heeded.
// What a recovery takes back disappears here, too, and comes again.

import { make } from './text.js';

const most = 1500; // lines that are kept
const tail = 1 << 19; // bytes with which it begins, of all ranks together
const orders = /\x1b(?:\[[0-9;?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/g;

export class Output {
  #box; #lines = []; #open = new Map(); #next = new Map(); #ranks = 1;

  constructor(box) { this.#box = box; }

  // clear begins with another job, of so many ranks.
  clear(ranks) {
    this.#lines = [];
    this.#open.clear();
    this.#next.clear();
    this.#ranks = ranks;
    this.#box.replaceChildren();
  }

  // query says what to ask for: where each stream goes on, and no more than the newest.
  query() {
    const from = [...this.#next].filter(([, at]) => at > 0).map(([key, at]) => `${key}:${at}`).join(',');
    return `tail=${Math.max(1000, Math.floor(tail / this.#ranks))}` + (from ? `&from=${from}` : '');
  }

  // take adds a frame: { rank, fd, offset, data (base64), gen }.
  take({ rank, fd, offset, data }) {
    const atEnd = this.#box.scrollHeight - this.#box.scrollTop - this.#box.clientHeight < 30;
    const key = `${rank}.${fd}`, next = this.#next.get(key);
    if (next !== undefined && offset < next) this.#takeBack(key, offset);
    if (next !== undefined && offset > next) this.#open.delete(key); // some was left out
    const bytes = Uint8Array.from(atob(data ?? ''), (c) => c.charCodeAt(0));
    this.#next.set(key, offset + bytes.length);
    let from = 0;
    if (offset > (next ?? 0)) from = bytes.indexOf(10) + 1; // the rest of a line
    while (from < bytes.length) {
      const end = bytes.indexOf(10, from);
      this.#add(key, rank, fd, offset + from, bytes.subarray(from, end < 0 ? bytes.length : end), end >= 0);
      from = end < 0 ? bytes.length : end + 1;
    }
    while (this.#lines.length > most) this.#lines.shift().element.remove();
    if (atEnd) this.#box.scrollTop = this.#box.scrollHeight;
  }

  // add adds bytes to the open line of a stream, or begins one; whole says that it ends there.
  #add(key, rank, fd, start, bytes, whole) {
    let line = this.#open.get(key);
    if (!line) {
      line = { key, start, bytes: new Uint8Array(), text: make('span') };
      line.element = make('div', { class: fd === 2 ? 'err' : null }, this.#ranks > 1 ? make('i', {}, String(rank)) : null, line.text);
      this.#lines.push(line);
      this.#box.append(line.element);
    }
    this.#write(line, Uint8Array.of(...line.bytes.slice(-8192), ...bytes));
    if (whole) this.#open.delete(key);
    else this.#open.set(key, line);
  }

  #write(line, bytes) {
    line.bytes = bytes;
    const text = new TextDecoder().decode(bytes).replace(/\r+$/, '');
    line.text.textContent = text.slice(text.lastIndexOf('\r') + 1).replace(orders, '');
  }

  // takeBack removes what a stream had from an offset on.
  #takeBack(key, offset) {
    this.#open.delete(key);
    this.#lines = this.#lines.filter((line) => {
      if (line.key !== key || line.start + line.bytes.length < offset) return true;
      if (line.start >= offset) {
        line.element.remove();
        return false;
      }
      this.#write(line, line.bytes.slice(0, offset - line.start));
      this.#open.set(key, line);
      return true;
    });
  }
}
