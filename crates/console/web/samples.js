// The live series, which is finer than the stored history. It is collected while the page is open.

const WINDOW_MS = 15 * 60_000;

/** @type {Map<string, Sample[]>} */
let series = new Map();
/** @type {Overview | undefined} */
let previous;

/**
 * Records a second. Unknown if the sums are over different partitions, or a log was truncated.
 * @param {Mirror | undefined} before
 * @param {Mirror} now
 * @param {number} elapsedMs
 */
function rate(before, now, elapsedMs) {
  if (!before || before.offsetSum === null || now.offsetSum === null || now.offsetSum < before.offsetSum) return null;
  if (before.partitions !== now.partitions || before.states.STOPPED !== now.states.STOPPED) return null;
  return ((now.offsetSum - before.offsetSum) * 1000) / elapsedMs;
}

/** @param {Overview} overview */
export function record(overview) {
  const { timeMs } = overview;
  if (timeMs === previous?.timeMs) return;
  const elapsedMs = timeMs - (previous?.timeMs ?? timeMs);
  // Nothing is known about the time in which the tab was hidden or the node was unreachable.
  const isGap = elapsedMs <= 0 || elapsedMs > 3 * overview.refreshMs + 5_000;
  series = new Map(overview.mirrors.map((mirror) => {
    const samples = samplesOf(mirror.mirror).filter((it) => it.timeMs < timeMs && it.timeMs > timeMs - WINDOW_MS);
    const before = isGap ? undefined : previous?.mirrors.find((it) => it.mirror === mirror.mirror);
    if (isGap && previous && elapsedMs > 0) samples.push({ timeMs: previous.timeMs, rpoMs: null, recordsPerSecond: null });
    samples.push({ timeMs, rpoMs: mirror.lagMs, recordsPerSecond: rate(before, mirror, elapsedMs) });
    return [mirror.mirror, samples];
  }));
  previous = overview;
}

/** @param {string} mirror */
const samplesOf = (mirror) => series.get(mirror) ?? [];

/**
 * @param {string} mirror
 * @returns {Series}
 */
export function liveSeries(mirror) {
  const samples = samplesOf(mirror);
  const untilMs = samples.at(-1)?.timeMs ?? 0;
  const minutes = Math.max(1, Math.ceil((untilMs - (samples[0]?.timeMs ?? 0)) / 60_000));
  const sinceMs = untilMs - minutes * 60_000;
  return { sinceMs, untilMs, samples: [{ timeMs: sinceMs, rpoMs: null, recordsPerSecond: null }, ...samples] };
}

export function forgetSamples() {
  series = new Map();
  previous = undefined;
}
