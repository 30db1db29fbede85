// A chart of one series over time. An unknown value is a gap.

import { h } from './dom.js';
import { duration } from './format.js';

const [WIDTH, HEIGHT] = [600, 100];

/**
 * The smallest of 1, 2 or 5 times a power of ten that is at least `value`.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {string} title
 * @param {string} current The latest value as text.
 * @param {[timeMs: number, value: number | null][]} points
 * @param {{least: number, format: (value: number) => string}} axis `least` is its lowest top.
 */
export function chart(title, current, points, { least, format }) {
  const end = points.at(-1)?.[0] ?? 0;
  const spanMs = Math.max(1, Math.ceil((end - (points[0]?.[0] ?? 0)) / 60_000)) * 60_000;
  const top = roundUp(Math.max(least, ...points.map(([, value]) => value ?? 0)));
  /** @type {[x: string, y: string][][]} */
  const runs = [[]];
  for (const [timeMs, value] of points) {
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([(WIDTH * (1 - (end - timeMs) / spanMs)).toFixed(1), (HEIGHT * (1 - value / top)).toFixed(1)]);
  }
  const drawn = runs.filter((run) => run.length);
  const line = (/** @type {string[][]} */ run) => `M${run.join('L')}h0`;
  return h('figure.chart', {},
    h('figcaption', {}, h('span', {}, title), h('strong', {}, current)),
    h('div.plot', {},
      h('div.values', {}, [top, top / 2].map((value) => h('span', {}, format(value))), h('span', {}, '0')),
      h('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title}: ${current}` },
        h('path.grid', { d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${WIDTH}`).join('') }),
        h('path.area', { d: drawn.map((run) => `${line(run)}V${HEIGHT}H${run[0][0]}Z`).join('') }),
        h('path.line', { d: drawn.map(line).join('') })),
      h('div.times', {}, h('span', {}, `${duration(spanMs)} ago`), h('span', {}, 'now'))));
}
