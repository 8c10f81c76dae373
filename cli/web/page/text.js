// What numbers and times look like, and how elements are made: of text, never of HTML.

// make builds an element. Attributes that are null are left out; children are elements or text.
export function make(tag, attributes = {}, ...children) {
  const svg = ['svg', 'g', 'rect', 'line', 'path', 'text', 'title', 'defs', 'pattern', 'circle'].includes(tag);
  const e = svg ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) e.addEventListener(name.slice(2), value);
    else if (value === true) e.setAttribute(name, '');
    else if (value !== null && value !== undefined && value !== false) e.setAttribute(name, value);
  }
  e.append(...children.flat().filter((c) => c !== null && c !== undefined && c !== ''));
  return e;
}

// span writes a duration in ms: "48 ms", "3.2 s", "4 min 10 s", "2 h 5 min", "3 d 4 h".
export function span(ms) {
  if (ms > 0 && ms < 0.95) return `${ms.toFixed(1)} ms`;
  if (ms < 999.5) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  return long(ms);
}

// long is span in whole seconds, for what goes on.
export function long(ms) {
  const s = Math.max(0, Math.floor(ms / 1000));
  const parts = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
  const first = parts.findIndex(([size]) => s >= size);
  if (first < 0) return '0 s';
  const [[big, name], next] = [parts[first], parts[first + 1]];
  const rest = next ? Math.floor((s % big) / next[0]) : 0;
  return `${Math.floor(s / big)} ${name}` + (rest ? ` ${rest} ${next[1]}` : '');
}

// size writes bytes as `lam job` does: powers of ten.
export function size(bytes) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];
  let i = 0;
  while (bytes >= 999.5 && i < units.length - 1) { bytes /= 1000; i++; }
  return `${bytes < 9.95 && i > 0 ? bytes.toFixed(1) : Math.round(bytes)} ${units[i]}`;
}

const two = (n) => String(n).padStart(2, '0');

// clock writes a time of day, with the date when that is not today's.
export function clock(at, now = at, seconds = true) {
  const t = new Date(at);
  const time = `${two(t.getHours())}:${two(t.getMinutes())}` + (seconds ? `:${two(t.getSeconds())}` : '');
  return t.toDateString() === new Date(now).toDateString() ? time
    : `${t.toLocaleDateString(undefined, { month: 'short', day: 'numeric' })}, ${time}`;
}

// fold shortens ascending numbers: 0-3,7.
export function fold(numbers) {
  const out = [];
  for (let i = 0; i < numbers.length; i++) {
    const first = i;
    while (numbers[i + 1] === numbers[i] + 1) i++;
    out.push(i === first ? `${numbers[i]}` : `${numbers[first]}-${numbers[i]}`);
  }
  return out.join(', ');
}

export const count = (n, one, many = `${one}s`) => `${n} ${n === 1 ? one : many}`;

// list writes names as a sentence does.
export function list(names) {
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
}
