// Whether a mirror can fail over, and what that would lose.

import { actionButton } from './actions.js';
import { mirrorPath } from './api.js';
import { chart } from './chart.js';
import { h } from './dom.js';
import { UNKNOWN, atLeast, bytes, capitalized, compact, count, duration, number, time } from './format.js';
import { use } from './poll.js';
import { samplesOf } from './samples.js';
import { SITUATIONS, stepList, verdictDetails } from './verdict.js';
import { badge, card, icon, loaded, more, stateBadges } from './widgets.js';

/** @typedef {import('./poll.js').Resource<Check>} CheckResource */

/** @type {Record<CheckStatus, Tone>} Most urgent first. */
const TONES = { fail: 'bad', warn: 'warn', unknown: 'muted', pass: 'good' };
const CLUSTER_ITEMS = ['brokers', 'replication', 'disk'];
/** @type {Record<string, string>} */
const ITEM_NAMES = { rpo: 'RPO', acls: 'ACLs', 'node-ids': 'Node IDs', verify: 'Verification' };

/** @param {CheckItem} item */
const itemName = ({ id }) => ITEM_NAMES[id] ?? capitalized(id.replace('-', ' '));

/** @param {CheckItem[]} items */
function worstFirst(items) {
  const order = Object.keys(TONES);
  return items.toSorted((a, b) => order.indexOf(a.status) - order.indexOf(b.status));
}

/** @param {Mirror} mirror */
export const isActive = (mirror) => mirror.partitions > (mirror.states.STOPPED ?? 0);

/** @type {Partial<Record<Situation, string>>} The situations in which no broker can use the source. */
const SOURCE_STATES = { sourceDown: 'Unreachable', rejected: 'Cannot authenticate', credentialsUnusable: 'Not contacted' };

/** @param {Mirror} mirror */
const lacksSource = (mirror) => mirror.verdict.situation in SOURCE_STATES;

/**
 * A check is expensive, so it is repeated rarely unless the status changes.
 * @param {Mirror} mirror
 * @param {Overview} overview
 * @returns {CheckResource}
 */
export function useCheck(mirror, overview) {
  const version = JSON.stringify([mirror.states, mirror.healthy, mirror.verdict.situation, overview.unreachableBrokers.length]);
  return use(`${mirrorPath(mirror.mirror)}/check`, 8 * overview.refreshMs, version);
}

/**
 * What the check adds to the verdict. Without the source, only this cluster can be checked.
 * @param {Mirror} mirror
 * @param {CheckResource} check
 * @returns {[Tone, string] | undefined}
 */
function readiness(mirror, { data, error, isStale }) {
  if (!isActive(mirror)) return undefined;
  if (!isStale && data?.items.some((it) => it.id === 'brokers' && it.status === 'fail')) {
    return ['bad', 'This cluster needs attention before a failover'];
  }
  if (lacksSource(mirror)) return undefined;
  if (!data && !error) return ['muted', 'Checking readiness…'];
  if (!data || isStale || data.status === 'unknown') return ['muted', 'Readiness is unknown'];
  if (data.status === 'fail') return ['bad', 'Not ready for a failover'];
  return data.status === 'warn' ? ['warn', 'Ready for a failover, with warnings'] : ['good', 'Ready for a failover'];
}

/**
 * @param {Mirror} mirror
 * @param {CheckResource} check
 */
export function verdict(mirror, check) {
  const { situation, state, undo } = mirror.verdict;
  const [{ tone, actions }, ready] = [SITUATIONS[situation], readiness(mirror, check)];
  const worst = tone === 'good' && ready ? ready[0] : tone;
  /** @type {Partial<ActionRequest>} */
  const preset = situation === 'failedBack' ? { options: ['resumeMirroring'] } : {};
  return h(`div.verdict.${worst}`, {}, icon(worst),
    h('div', { role: 'status' }, h('h2', {}, state)),
    h('div.details', {}, verdictDetails(mirror.verdict),
      situation === 'lagging' && mirror.trend !== null && h('p', {}, `At the current rate, ${mirror.trend}.`),
      situation === 'lagging' && mirror.limit !== null && h('p', {}, `The copy is limited by ${mirror.limit}.`),
      ready && h('p', {}, badge(...ready))),
    h('div.tools', {},
      undo && actionButton('undo', mirror.mirror, 'primary', { all: false, topics: undo.topics, sinceMs: undo.sinceMs ?? undefined }),
      actions.map(([action, style]) => actionButton(action, mirror.mirror, style, preset))));
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {Child} detail
 */
const tile = (label, value, detail) => h('div.tile', {}, h('dt', {}, label), h('dd.value', {}, value), h('dd.hint', {}, detail));

/**
 * @param {string} label
 * @param {CheckResource} check
 * @param {string[]} ids
 * @param {string} healthy
 * @param {[string, string] | false} problem What the status says, which is more recent than the check.
 */
function healthTile(label, { data, isStale }, ids, healthy, problem) {
  if (problem) return tile(label, [icon('bad'), problem[0]], problem[1]);
  const [worst] = worstFirst(data?.items.filter((it) => ids.includes(it.id)) ?? []);
  if (!worst || isStale) return tile(label, UNKNOWN, '');
  const text = { pass: healthy, warn: 'Degraded', unknown: 'Unknown', fail: 'Failing' }[worst.status];
  return tile(label, [icon(TONES[worst.status]), text], capitalized(worst.summary));
}

/**
 * @param {Mirror} mirror
 * @param {Overview} overview
 * @param {CheckResource} check
 */
export function figures(mirror, overview, check) {
  const samples = samplesOf(mirror.mirror);
  const rate = samples.at(-1)?.rate ?? null;
  const source = SOURCE_STATES[mirror.verdict.situation];
  const down = overview.unreachableBrokers.length;
  const lag = mirror.lagRecords !== null ? number(mirror.lagRecords) : isActive(mirror) ? atLeast(mirror.lagRecordsAtLeast) : UNKNOWN;
  const size = mirror.lagBytesEstimate ? `About ${bytes(mirror.lagBytesEstimate)}` : mirror.lagRecords === 0 ? 'Caught up' : '';
  return [
    h('dl.tiles', {},
      tile('Offsets not copied', lag, mirror.throttledPartitions ? `${count(mirror.throttledPartitions, 'partition')} throttled` : size),
      tile('Partitions', [number(mirror.partitions), stateBadges(mirror.states, lacksSource(mirror))], `In ${count(mirror.topics, 'topic')}`),
      mirror.partitions > 0 && !isActive(mirror)
        ? tile('Source', 'Not in use', mirror.sourceBootstrap)
        : healthTile('Source', check, ['source'], 'Reachable', source !== undefined && [source, mirror.sourceBootstrap]),
      healthTile('This cluster', check, CLUSTER_ITEMS, 'Healthy', down > 0 && ['Degraded', `No response from ${count(down, 'broker')}`])),
    isActive(mirror) && (!lacksSource(mirror) || samples.some((it) => it.rpoMs !== null)) && h('div.charts', {},
      chart('RPO', mirror.lagMs === null ? 'unknown' : duration(mirror.lagMs), samples.map((it) => [it.timeMs, it.rpoMs]), { least: 1000, format: duration }),
      chart('Throughput', rate === null ? UNKNOWN : `${number(rate)} records/s`, samples.map((it) => [it.timeMs, it.rate]), { least: 10, format: compact })),
  ];
}

/** @param {Mirror} mirror */
export function problems(mirror) {
  return h('ul.findings', {},
    mirror.problems.map((text) => h('li.finding', {}, icon(SITUATIONS[mirror.verdict.situation].tone === 'bad' ? 'bad' : 'warn'), h('strong', {}, 'Problem'), h('span', {}, text))),
    mirror.problemCount > mirror.problems.length && h('li', {}, more({ total: mirror.problemCount, rows: mirror.problems })));
}

/**
 * @param {CheckItem[]} items
 * @param {boolean} isOpen Whether those that do not pass show their details.
 */
export function findings(items, isOpen) {
  return h('ul.findings', {}, worstFirst(items).map((it) => {
    const head = [icon(TONES[it.status]), h('strong', {}, itemName(it), h('span.unseen', {}, `: ${it.status}`)), h('span', {}, capitalized(it.summary))];
    if (!it.remedy && !it.details.length) return h('li.finding', {}, head);
    return h('li', { 'data-key': `${it.id} ${it.status}` }, h('details', { open: isOpen && it.status !== 'pass' },
      h('summary.finding', {}, head),
      h('div.explanation', {},
        h('ul', {}, it.details.map((text) => h('li', {}, text))),
        it.omittedDetails > 0 && h('p.hint', {}, `${number(it.omittedDetails)} more are not shown.`),
        it.remedy !== null && h('p', {}, h('strong', {}, 'What to do: '), it.remedy))));
  }));
}

/**
 * The items that do not pass. The unknown ones share a line, because a dead source causes many.
 * @param {Check} check
 */
export function briefFindings({ items }) {
  const unknown = items.filter((it) => it.status === 'unknown').map(itemName);
  return [
    findings(items.filter((it) => it.status === 'fail' || it.status === 'warn'), false),
    unknown.length > 0 && h('ul.findings', {}, h('li.finding', {}, icon('muted'), h('strong', {}, 'Not checked'), h('span', {}, unknown.join(', ')))),
  ];
}

/**
 * @param {Mirror} mirror
 * @param {Overview} overview
 * @param {CheckResource} check
 */
export function summaryTab(mirror, overview, check) {
  const notices = mirror.notices.map((it) => h('li.finding', {}, badge('muted', it.kind), h('span', {}, `${it.item}: ${it.text}`)));
  return [
    mirror.nextSteps.length > 0 && card('Next steps', null, stepList(mirror.nextSteps)),
    h('section.card', {}, figures(mirror, overview, check), problems(mirror)),
    isActive(mirror) && card('Readiness', check.data && h('span.hint', {}, `Checked at ${time(check.data.checkedAtMs)}`),
      loaded(check, (it) => findings(it.items, true))),
    notices.length > 0 && card('Notices', null, h('ul.findings.notices', {}, notices), more({ total: mirror.noticeCount, rows: notices })),
  ];
}
