// Draws the course of a job: a lane for each rank, and below them, on the same time axis,
// what each checkpoint weighed and how long ranks stood still for it.

import { make, span, long, size, clock, fold, list } from './text.js';

const lanesMax = 320; // px for all lanes together
const eachRank = 32; // ranks up to which each has a lane of its own; above, each pod has one
const least = { back: 3, held: 3, lost: 5, moved: 5, rebuilt: 5 }; // px of the parts of a recovery or move, however short
const strip = 32; // px of the rows of checkpoints

export class Chart {
  #box; #reading; #course; #view; #now = 0; #chosen = null; #width = 0; #gutter = 0;

  // reading is the element that says what is under the pointer, or was chosen with a key.
  constructor(box, reading) {
    this.#box = box;
    this.#reading = reading;
    box.addEventListener('pointermove', (e) => this.#point(e.clientX));
    box.addEventListener('pointerleave', () => this.#choose(null));
    box.addEventListener('blur', () => this.#choose(null));
    box.addEventListener('keydown', (e) => this.#key(e));
    new ResizeObserver(() => box.clientWidth !== this.#width && requestAnimationFrame(() => this.draw())).observe(box);
  }

  // show draws a course between two times.
  show(course, from, to, now) {
    this.#course = course;
    this.#view = { from, to };
    this.#now = now;
    this.draw();
  }

  draw() {
    const width = this.#box.clientWidth;
    if (!this.#course || width === 0) return;
    this.#width = width;
    const v = this.#view, right = width - 1;
    const lanes = lanesOf(this.#course.pods);
    const gutter = this.#gutter = 10 + 7 * Math.max(7, ...lanes.map((l) => l.name.length));
    this.#box.parentElement.style.setProperty('--gutter', `${gutter}px`);
    const x = (t) => gutter + (Math.min(Math.max(t, v.from), v.to) - v.from) / (v.to - v.from) * (right - gutter);
    const pitch = Math.min(22, Math.max(lanesMax / lanes.length, 0.25));
    const bottom = Math.ceil(lanes.length * pitch);
    const height = bottom + 2 * (strip + 8) + 24;
    const epochs = apart(this.#course.epochs.filter((e) => e.at >= v.from && e.at <= v.to), x);
    const svg = make('svg', { width, height, 'aria-hidden': 'true' }, pattern(),
      lanes.map((lane, i) => drawLane(lane, i * pitch, pitch, x, v, i % Math.ceil(13 / pitch) === 0 ? Math.min(Math.max((i + 0.45) * pitch, 6), bottom - 6) : null)),
      epochs.map((e) => make('line', { class: 'notch', x1: x(e.at), x2: x(e.at), y1: 0, y2: bottom })),
      this.#course.abandoned.filter((a) => a.at >= v.from && a.at <= v.to).map((a) => make('line', { class: 'abandoned', x1: x(a.at), x2: x(a.at), y1: 0, y2: bottom })),
      drawStrip('size', epochs, (e) => e.bytes, (e) => e.fresh, size, bottom + 8, x),
      drawStrip('stall', epochs, (e) => e.stall, (e) => e.stall, span, bottom + strip + 16, x),
      drawAxis(v, x, height - 16, this.#now));
    if (this.#chosen) svg.append(make('line', { class: 'cursor', x1: x(this.#chosen.at), x2: x(this.#chosen.at), y1: 0, y2: height - 22 }));
    this.#box.replaceChildren(svg);
  }

  #moments() {
    const v = this.#view;
    const all = [
      ...this.#course.epochs.map((e) => ({ at: e.at, text: epochText(e) })),
      ...this.#course.recoveries.map((r) => ({ at: r.lostAt, text: recoveryText(r) })),
      ...this.#course.abandoned.map((a) => ({ at: a.at, text: `a move was given up, and the job ran on: ${a.reason}` })),
    ];
    return all.filter((m) => m.at >= v.from && m.at <= v.to).sort((a, b) => a.at - b.at);
  }

  // point chooses the moment next to the pointer, or just its time.
  #point(clientX) {
    if (!this.#course) return;
    const v = this.#view, left = this.#box.getBoundingClientRect().left + this.#gutter;
    const scale = (v.to - v.from) / (this.#box.clientWidth - 1 - this.#gutter);
    const at = v.from + (clientX - left) * scale;
    if (at < v.from) return this.#choose(null);
    const near = this.#moments().reduce((best, m) => Math.abs(m.at - at) < Math.abs((best?.at ?? Infinity) - at) ? m : best, null);
    this.#choose(near && Math.abs(near.at - at) < 8 * scale ? near : { at, text: '' });
  }

  #key(e) {
    const all = this.#course ? this.#moments() : [];
    const here = this.#chosen?.at ?? Infinity;
    const to = {
      ArrowLeft: () => all.findLast((m) => m.at < here) ?? all[0],
      ArrowRight: () => all.find((m) => m.at > (this.#chosen?.at ?? -Infinity)) ?? all.at(-1),
      Home: () => all[0],
      End: () => all.at(-1),
      Escape: () => null,
    }[e.key];
    if (!to) return;
    e.preventDefault();
    this.#choose(to() ?? null);
  }

  #choose(moment) {
    if (moment === this.#chosen) return;
    this.#chosen = moment;
    this.#reading.textContent = !moment ? '' : `${clock(moment.at, this.#now)}, ${long(this.#now - moment.at)} ago` + (moment.text ? `: ${moment.text}` : '');
    this.draw();
  }
}

function epochText(e) {
  const shared = e.fresh < e.bytes ? `, ${size(e.fresh)} of it new` : '';
  return `epoch ${e.epoch}, ${size(e.bytes)}${shared}; ranks stood still for ${span(e.stall)}` + (e.later ? `, it was safe after ${span(e.later)}` : '');
}

// recoveryText says in one line what happened.
export function recoveryText(r) {
  const ways = list([...new Set(r.from.map((n, i) => r.to[i] && r.to[i] !== n ? `${n} to ${r.to[i]}` : '').filter(Boolean))]);
  const what = (r.wasMove ? 'a move failed: ' : '') + (r.cause || (r.live ? 'move' : 'recovery'));
  if (r.open) return `${what}; ${r.waits ? 'ranks wait for a spare' : r.live ? 'ranks are moving' : 'recovery is under way'}`;
  if (r.failed) return `${what}; the job ended`;
  const paused = `paused for ${span(r.end - r.lostAt)}`;
  if (r.live) return `${what}; ranks moved from ${ways} without a rollback; ${paused}`;
  return `${what}; rolled back to ${r.epoch ? `epoch ${r.epoch}` : 'the start'}${ways && `, ranks went from ${ways}`}; ${paused}`;
}

// apart leaves the checkpoint with the longest stall where several would be drawn as one.
function apart(epochs, x) {
  const places = new Map();
  for (const e of epochs) {
    const place = Math.floor(x(e.at) / 4);
    if (!(places.get(place)?.stall >= e.stall)) places.set(place, e);
  }
  return [...places.values()];
}

// lanesOf gives each rank a lane, or each pod where there are many.
function lanesOf(pods) {
  const ranks = pods.reduce((n, p) => n + p.ranks.length, 0);
  const single = ranks <= eachRank && pods.every((p) => !p.slots);
  return pods.flatMap((p) => single ? p.ranks.map((r) => ({ name: `rank ${r}`, parts: p.parts }))
    : [{ name: p.slots ? `pod ${p.pod}` : fold(p.ranks), parts: p.parts }]);
}

function drawLane(lane, y, pitch, x, view, nameY) {
  const gap = pitch >= 6 ? Math.min(4, pitch / 4) : 0, h = pitch - gap;
  const seen = lane.parts.filter((p) => p.to >= view.from && p.from <= view.to);
  const brief = (p) => p.kind in least;
  const bars = [...seen.filter((p) => !brief(p)), ...seen.filter(brief)].map((p) => {
    const broad = least[p.kind] ?? 0, leaves = broad > least.back; // a few lanes of many have to be seen
    return make('rect', { class: p.kind, x: x(p.from), y, width: Math.max(x(p.to) - x(p.from), broad), height: leaves ? Math.max(h, broad) : h });
  });
  const names = [];
  if (h >= 13) {
    for (let i = 0; i < seen.length; i++) {
      const first = i;
      while (seen[i + 1]?.node === seen[first].node) i++;
      const [left, end] = [x(seen[first].from), x(seen[i].to)];
      const head = x(seen[first].to) - x(seen[first].from);
      const after = brief(seen[first]) ? least.lost : seen[first].kind === 'starts' && head < 36 ? head : 0;
      if (end - left > 8 * seen[first].node.length + 14 + after) names.push(make('text', { class: 'node', x: left + 6 + after, y: y + h / 2 }, seen[first].node));
    }
  }
  const label = nameY === null ? null : make('text', { class: 'name', x: x(-Infinity) - 8, y: nameY }, lane.name);
  return make('g', {}, label, bars, names);
}

// drawStrip draws a bar for each checkpoint: whole, and the part of it that counts most.
function drawStrip(name, epochs, whole, part, unit, y, x) {
  const top = Math.max(...epochs.map(whole), 0);
  const bars = epochs.flatMap((e) => {
    const h = top > 0 ? whole(e) / top * strip : 0, p = top > 0 ? part(e) / top * strip : 0;
    return [
      make('rect', { class: 'shared', x: x(e.at) - 1.5, y: y + strip - h, width: 3, height: Math.max(h, 1) }),
      make('rect', { class: 'fresh', x: x(e.at) - 1.5, y: y + strip - p, width: 3, height: Math.max(p, 1) }),
    ];
  });
  return make('g', {},
    make('line', { class: 'ground', x1: x(-Infinity), x2: x(Infinity), y1: y + strip + 0.5, y2: y + strip + 0.5 }),
    make('text', { class: 'name', x: x(-Infinity) - 8, y: y + strip - 5 }, name),
    top > 0 ? make('text', { class: 'top', x: x(-Infinity) - 8, y: y + 8 }, unit(top)) : null, bars);
}

const paces = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 21600, 43200, 86400, 172800, 604800].map((s) => s * 1000);

function drawAxis(view, x, y, now) {
  const right = x(view.to), room = (right - x(view.from)) / 84;
  const pace = paces.find((p) => (view.to - view.from) / p <= room) ?? paces.at(-1) * 4;
  const zone = new Date(now).getTimezoneOffset() * 60000;
  const out = [];
  for (let t = Math.ceil((view.from - zone) / pace) * pace + zone; t <= view.to; t += pace) {
    if (x(t) > right - 24) break;
    out.push(make('line', { class: 'tick', x1: x(t), x2: x(t), y1: y - 6, y2: y - 2 }), make('text', { class: 'time', x: x(t), y: y + 8 }, clock(t, now, pace < 60000)));
  }
  return make('g', {}, out);
}

// pattern is how work looks that was taken back.
function pattern() {
  return make('defs', {}, make('pattern', { id: 'taken', width: 5, height: 5, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' },
    make('rect', { class: 'pale', width: 5, height: 5 }), make('line', { class: 'hatch', x1: 0, x2: 0, y1: 0, y2: 5 })));
}

