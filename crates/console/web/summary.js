// Whether a mirror can fail over, and what that would lose.

import { actionButton, advisedButton } from './actions.js';
import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { UNKNOWN, atLeast, bytes, capitalized, count, number, time } from './format.js';
import { use } from './poll.js';
import { trends } from './trends.js';
import { isDisaster, stepList, toneOf, verdictDetails } from './verdict.js';
import { badge, card, disclosure, icon, loaded, menu, more, stateBadges, tile } from './widgets.js';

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
  if (lacksSource(mirror) || isDisaster(mirror.verdict) || mirror.verdict.undo) return undefined;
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
  const { situation, state } = mirror.verdict;
  const tone = toneOf(mirror.verdict);
  const ready = readiness(mirror, check);
  const worst = tone === 'good' && ready ? ready[0] : tone;
  return h(`div.verdict.${worst}`, {}, icon(worst),
    h('div', { role: 'status' }, h('h2', {}, state)),
    h('div.details', {}, verdictDetails(mirror.verdict),
      situation === 'lagging' && mirror.trend !== null && h('p', {}, `At the current rate, ${mirror.trend}.`),
      situation === 'lagging' && mirror.limit !== null && h('p', {}, `The copy is limited by ${mirror.limit}.`),
      ready && h('p', {}, badge(...ready))),
    h('div.tools', {}, advisedButton(mirror)));
}

/**
 * The report, and the actions that the verdict does not advise.
 * @param {Mirror} mirror
 */
export function mirrorTools(mirror) {
  /** @type {Verb[]} */
  const verbs = ['configure', 'add'];
  const { situation, diagnosis } = mirror.verdict;
  if (isActive(mirror)) verbs.push('pause', 'resume', 'promote');
  // After the cutover of a failback, a failover makes the topics writable again.
  if (mirror.partitions > 0 && situation !== 'failedOver') verbs.push('failover');
  if (mirror.states.STOPPED > 0) verbs.push('salvage', 'unfence');
  if (mirror.states.STOPPED > 0 && diagnosis !== 'reverseMirror') verbs.push('failback');
  const others = verbs.filter((verb) => verb !== mirror.verdict.action?.kind);
  return [
    h('a', { href: `api/v1/${mirrorPath(mirror.mirror, 'report')}`, target: '_blank' }, 'Report'),
    menu('Actions', others.map((verb) => actionButton(verb, mirror.mirror, 'item'))),
  ];
}

/**
 * In a disaster, everything but the verdict is shown only on request.
 * @param {Mirror} mirror
 * @param {Child[]} content
 */
export const onRequest = (mirror, ...content) => (isDisaster(mirror.verdict) ? disclosure('Status and problems', content) : content);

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
  const source = SOURCE_STATES[mirror.verdict.situation];
  const down = overview.unreachableBrokers.length;
  const lag = mirror.lagRecords !== null ? number(mirror.lagRecords) : isActive(mirror) ? atLeast(mirror.lagRecordsAtLeast) : UNKNOWN;
  const size = mirror.lagBytesEstimate ? `About ${bytes(mirror.lagBytesEstimate)}` : mirror.lagRecords === 0 ? 'Caught up' : '';
  return [
    h('dl.tiles', {},
      tile('Offsets not copied', lag, mirror.throttledPartitions ? `${count(mirror.throttledPartitions, 'partition')} throttled` : size),
      tile('Partitions', [number(mirror.partitions), stateBadges(mirror.states, lacksSource(mirror))], `In ${count(mirror.topics, 'topic')}`),
      mirror.partitions > 0 && !isActive(mirror)
        ? tile('Source', 'Not mirrored', mirror.sourceBootstrap)
        : healthTile('Source', check, ['source'], 'Reachable', source !== undefined && [source, mirror.sourceBootstrap]),
      healthTile('This cluster', check, CLUSTER_ITEMS, 'Healthy', down > 0 && ['Degraded', `No response from ${count(down, 'broker')}`])),
    mirror.partitions > 0 && trends(mirror),
  ];
}

/** @param {Mirror} mirror */
export function problems(mirror) {
  return h('ul.findings', {},
    mirror.problems.map((text) => h('li.finding', {}, icon(toneOf(mirror.verdict) === 'bad' ? 'bad' : 'warn'), h('strong', {}, 'Problem'), h('span', {}, text))),
    mirror.problemCount > mirror.problems.length && h('li', {}, more({ total: mirror.problemCount, rows: mirror.problems })));
}

/** @param {Remedy} remedy */
const remedyLine = ({ text, cluster, command }) => h('p', {}, `${text}, on the ${cluster}: `, h('code', {}, command));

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
        it.remedy !== null && h('p', {}, h('strong', {}, 'What to do: '), it.remedy),
        it.remedies.filter(({ command }) => command !== null && !it.remedy?.includes(command)).map(remedyLine))));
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
  return onRequest(mirror,
    mirror.nextSteps.length > 0 && card('Next steps', null, stepList(mirror.nextSteps)),
    h('section.card', {}, figures(mirror, overview, check), problems(mirror)),
    isActive(mirror) && card('Readiness', check.data && h('span.hint', {}, `Checked at ${time(check.data.checkedAtMs)}`),
      loaded(check, (it) => findings(it.items, true))),
    notices.length > 0 && card('Notices', null, h('ul.findings.notices', {}, notices), more({ total: mirror.noticeCount, rows: notices })));
}
