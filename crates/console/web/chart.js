// A chart of one series over time. Each sample lasts until the next, and unknown periods are shaded.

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
 * @param {Child} caption
 * @param {Series} series
 * @param {{field: 'rpoMs' | 'recordsPerSecond', least: number, target?: number | null, format: (value: number) => string}} axis
 *   `least` is its lowest top.
 */
export function chart(title, caption, { sinceMs, untilMs, samples }, { field, least, target, format }) {
  const top = roundUp(Math.max(least, ...samples.map((sample) => sample[field] ?? 0)));
  const x = (/** @type {number} */ timeMs) => (WIDTH * Math.max(0, timeMs - sinceMs) / Math.max(1, untilMs - sinceMs)).toFixed(1);
  const y = (/** @type {number} */ value) => (HEIGHT * (1 - value / top)).toFixed(1);
  const grid = [0, HEIGHT / 2, HEIGHT].map((level) => `M0 ${level}H${WIDTH}`).join('');
  const paths = { unknown: '', missed: '', grid, area: '', line: '', target: '' };
  samples.forEach((sample, at) => {
    const value = sample[field];
    const left = x(sample.timeMs);
    const right = x(samples[at + 1]?.timeMs ?? untilMs);
    const band = `M${left} 0H${right}V${HEIGHT}H${left}Z`;
    if (target && sample.status === 'missed') paths.missed += band;
    else if (sample.status === 'unknown' || (value === null && sample.status !== 'inactive')) paths.unknown += band;
    if (value === null) return;
    const continues = at > 0 && samples[at - 1][field] !== null;
    paths.line += `${continues ? 'L' : 'M'}${left} ${y(value)}H${right}`;
    paths.area += `M${left} ${y(value)}H${right}V${HEIGHT}H${left}Z`;
  });
  if (target && target <= top) paths.target = `M0 ${y(target)}H${WIDTH}`;
  return h('figure.chart', {},
    h('figcaption', {}, h('span', {}, title), caption),
    h('div.plot', {},
      h('div.values', {}, [top, top / 2].map((value) => h('span', {}, format(value))), h('span', {}, '0')),
      h('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': title },
        Object.entries(paths).map(([name, d]) => h(`path.${name}`, { d }))),
      h('div.times', {}, h('span', {}, `${duration(untilMs - sinceMs)} ago`), h('span', {}, 'now'))));
}
