// The charts of a mirror's RPO and throughput, and the choice of their period.

import { mirrorPath } from './api.js';
import { chart } from './chart.js';
import { h, redraw } from './dom.js';
import { UNKNOWN, compact, duration, number } from './format.js';
import { use } from './poll.js';
import { liveSeries } from './samples.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const LIVE = 0;
const RANGES = { Live: LIVE, '1 hour': HOUR_MS, '1 day': DAY_MS, '7 days': 7 * DAY_MS, '30 days': 30 * DAY_MS, '90 days': 90 * DAY_MS };

let rangeMs = HOUR_MS;

function rangeButtons() {
  return h('div.ranges', { role: 'group', 'aria-label': 'Period' }, Object.entries(RANGES).map(([label, ms]) => {
    const onclick = () => {
      rangeMs = ms;
      redraw();
    };
    return h('button.quiet', { type: 'button', 'aria-pressed': String(ms === rangeMs), onclick }, label);
  }));
}

/**
 * @param {Mirror} mirror
 * @returns {import('./poll.js').Resource<Series>}
 */
function useHistory({ mirror }) {
  if (rangeMs === LIVE) return { isStale: false };
  return use(`${mirrorPath(mirror, 'samples')}?rangeMs=${rangeMs}`, rangeMs > HOUR_MS ? 60_000 : 15_000);
}

/** @param {Mirror} mirror */
export function trends(mirror) {
  const live = liveSeries(mirror.mirror);
  const { data, error } = useHistory(mirror);
  const series = data && !error ? data : live;
  const problem = error?.message;
  const target = series.targetMs;
  const rate = live.samples.at(-1)?.recordsPerSecond ?? null;
  const rpo = [h('strong', {}, mirror.lagMs === null ? 'unknown' : duration(mirror.lagMs)), target ? h('span', {}, `target ${duration(target)}`) : null];
  return h('div.charts', {},
    chart('RPO', rpo, series, { field: 'rpoMs', least: 1000, target, format: duration }),
    chart('Throughput', h('strong', {}, rate === null ? UNKNOWN : `${number(rate)} records/s`), series, { field: 'recordsPerSecond', least: 10, format: compact }),
    rangeButtons(),
    h('div.legend.hint', {}, problem && `Live data only. ${problem}`, h('span.muted', {}, 'Unknown'), Boolean(target) && h('span.bad', {}, 'Target missed')));
}
