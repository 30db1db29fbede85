// The preview of an action and its result, which have the same parts.

import { h } from './dom.js';
import { bytes, capitalized, count, dateTime, duration, number } from './format.js';
import { badge, more, note, table } from './widgets.js';

/** @param {{topic: string, partition: number}} row */
export const partitionName = (row) => (row.partition < 0 ? row.topic : `${row.topic}-${row.partition}`);

/**
 * @param {string} title
 * @param {Rows<string> | undefined} list
 */
function names(title, list) {
  return list && list.total > 0 && h('div', {},
    h('h3', {}, `${title} (${number(list.total)})`),
    h('ul.chips', {}, list.rows.map((name) => h('li', {}, name))), more(list));
}

/**
 * @template T
 * @param {Rows<T>} list
 * @param {[string, (row: T) => Child, string?][]} columns
 */
function partitions(list, columns) {
  return list.total > 0 && h('details.rows', {}, h('summary', {}, count(list.total, 'partition')), table(list.rows, columns), more(list));
}

/**
 * @param {Loss} loss
 * @param {boolean} waitsForLag Whether the action copies the rest first.
 */
function lossReport(loss, waitsForLag) {
  const warnings = [loss.warnings.rows.map((text) => note('warn', capitalized(text))), more(loss.warnings)];
  if (waitsForLag) return [note('info', `Records still to copy: ${loss.unknownPartitions ? 'unknown' : number(loss.lostAtLeast)}.`), warnings];
  return [
    loss.summary.length > 0 && note(loss.lostAtLeast || loss.unknownPartitions ? 'bad' : 'info',
      h('strong', {}, loss.summary[0]), loss.summary.slice(1).map((text) => h('p', {}, text))),
    loss.partial && note('warn', 'This report is incomplete, because a partition leader has not responded or is still stopping.'),
    warnings,
    partitions(loss.partitions, [
      ['Partition', (it) => [partitionName(it), it.groups.length > 0 && h('div.reason.warn', {}, `Lost records were read by ${it.groups.join(', ')}`)], 'wide'],
      ['Source end', (it) => number(it.sourceEnd), 'number optional'],
      ['Copied to', (it) => number(it.localEnd), 'number optional'],
      ['Lost', (it) => (it.lost === null ? 'unknown' : `${it.exact ? '' : '≥ '}${number(it.lost)}`), 'number'],
      ['Open transactions', (it) => number(it.openTransactions), 'number'],
    ]),
  ];
}

/** @param {Consistency} point */
function consistentPoint(point) {
  if (!point.available) return null;
  if (point.pointTimeMs === null) return note('good', 'The consistent point is the end of the copy. Every copied commit is kept.');
  return [
    note('warn', `The consistent point is ${dateTime(point.pointTimeMs)}, ${duration(point.goesBackMs)} before the newest copied commit. `,
      `It truncates ${count(point.truncatedOffsets, 'offset')}, which are saved: see tarn mirror truncated.`),
    partitions(point.partitions, [
      ['Partition', partitionName, 'wide'],
      ['Truncate to', (it) => number(it.offset), 'number'],
      ['Copied to', (it) => number(it.endOffset), 'number'],
    ]),
  ];
}

/** @param {Consistency} it */
function tornTransactions({ tornCount, torn, unmatchedCommits }) {
  return [
    tornCount !== null && tornCount > 0 && note('warn', h('strong', {}, `A plain failover tears ${count(tornCount, 'transaction')}.`),
      torn.map((it) => h('p', {}, `${it.transactionalId ?? '(hidden)'}: committed in ${it.committedIn.join(', ')}; missing in ${it.missingIn.join(', ')}`))),
    unmatchedCommits > 0 && note('warn', `The transactions of ${count(unmatchedCommits, 'commit marker')} are unknown and may be torn.`),
  ];
}

/** @param {Truncation} truncation */
function truncationReport(truncation) {
  return truncation.records > 0 && [
    note('bad', h('strong', {}, `This truncates ${count(truncation.records, 'record')} that the source does not have.`),
      h('p', {}, 'They are saved first, unless mirror.cut.max.bytes is 0: see tarn mirror truncated.')),
    partitions(truncation.partitions, [
      ['Partition', (it) => [partitionName(it), h('div.hint', {}, it.reason)], 'wide'],
      ['Truncate to', (it) => number(it.firstOffset), 'number'],
      ['Records', (it) => number(it.records), 'number'],
    ]),
  ];
}

/** @type {Record<string, [Tone, string]>} */
const VERDICTS = { NO_DIFFERENCE: ['good', 'No difference'], INCOMPLETE: ['warn', 'Incomplete'], DIFFERENT: ['bad', 'Different'] };

/** @param {Verification} report */
function verification(report) {
  const [tone, verdict] = VERDICTS[report.result];
  return [
    note(tone, h('strong', {}, `${verdict}. `), `Compared ${bytes(report.bytes)} in ${count(report.partitions.total, 'partition')}.`),
    partitions(report.partitions, [
      ['Partition', (it) => [partitionName(it), h('div.reason.bad', {}, it.difference ? `Offset ${it.difference.offset}: ${it.difference.text}` : it.errorMessage)], 'wide'],
      ['Batches', (it) => number(it.batches), 'number'],
      ['Result', (it) => badge(...VERDICTS[it.result]), 'number'],
    ]),
  ];
}

/**
 * @param {ActionReport} it
 * @param {Verb} action
 * @param {boolean} isConsistent
 */
export function report(it, action, isConsistent) {
  return h('div.stack', {},
    it.failed?.rows.map(({ topic, error }) => note('bad', `${topic}: ${error}`)),
    it.failed && more(it.failed),
    it.loss && lossReport(it.loss, action === 'promote'),
    it.consistency && (isConsistent ? consistentPoint(it.consistency) : tornTransactions(it.consistency)),
    it.truncation && truncationReport(it.truncation),
    it.verification && verification(it.verification),
    names('Configs', it.configs),
    names('Topics', it.topics),
    names('Already in this state', it.unchanged));
}
