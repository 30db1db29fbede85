// The preview of an action and its result, which have the same parts.

import { h } from './dom.js';
import { bytes, capitalized, count, dateTime, duration, number } from './format.js';
import { stepList } from './verdict.js';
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

/** @param {Loss} loss */
const lossWarnings = (loss) => [loss.warnings.rows.map((text) => note('warn', capitalized(text))), more(loss.warnings)];

/** @param {Loss} loss */
function lossReport(loss) {
  return [
    loss.summary.length > 0 && note(loss.lostAtLeast || loss.unknownPartitions ? 'bad' : 'info',
      h('strong', {}, loss.summary[0]), loss.summary.slice(1).map((text) => h('p', {}, text))),
    loss.partial && note('warn', 'This report is incomplete, because a partition leader has not responded or is still stopping.'),
    lossWarnings(loss),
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
  if (point.pointTimeMs === null && point.truncatedOffsets === 0) return note('good', 'The consistent point is the end of the copy. Every copied commit is kept.');
  const when = point.pointTimeMs === null
    ? 'before the offsets of connectors whose output may not be copied'
    : `${dateTime(point.pointTimeMs)}, ${duration(point.goesBackMs)} before the newest copied commit`;
  return [
    note('warn', `The consistent point is ${when}. `,
      `It truncates ${count(point.truncatedOffsets, 'offset')}, which are saved: see tarn mirror truncated.`),
    partitions(point.partitions, [
      ['Partition', partitionName, 'wide'],
      ['Truncate to', (it) => number(it.offset), 'number'],
      ['Copied to', (it) => number(it.endOffset), 'number'],
    ]),
  ];
}

/** @param {Consistency} it */
function tornTransactions({ available, tornCount, torn, unmatchedCommits }) {
  return [
    tornCount !== null && tornCount > 0 && note('warn', h('strong', {}, `A plain failover tears ${count(tornCount, 'transaction')}.`),
      torn.map((it) => h('p', {}, `${it.transactionalId ?? '(hidden)'}: committed in ${it.committedIn.join(', ')}; missing in ${it.missingIn.join(', ')}`)),
      available && h('p', {}, 'With the option Consistent, every transaction is kept whole or not at all.')),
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

/**
 * @param {string} title
 * @param {Rows<StateItem>} list
 */
function stateItems(title, list) {
  return list.total > 0 && note('warn', h('strong', {}, title),
    list.rows.map(({ kind, name, detail }) => h('p', {}, `${kind === 'acl' ? 'ACL' : capitalized(kind)} ${name}: ${detail}`)), more(list));
}

/** @param {Failback} it */
function failbackReport(it) {
  const headline = it.verified
    ? `Copied and verified ${count(it.copiedRecords, 'record')} on Kafka at ${it.target}.`
    : `Still to copy to Kafka at ${it.target}: ${count(it.remainingOffsets, 'offset')}.`;
  return [
    note('info', h('strong', {}, headline),
      it.kafkaOnlyRecords > 0 && h('p', {}, `Kafka has ${count(it.kafkaOnlyRecords, 'record')} that this cluster does not. They stay.`)),
    it.warnings.map((text) => note('warn', capitalized(text))),
    stateItems('Changes on Kafka', it.changes),
    stateItems('Left behind', it.leftBehind),
    !it.verified && names('Groups that must stop on Kafka first', it.activeOnKafka),
    names('Topics to create or extend on Kafka', it.created),
  ];
}

/** @param {Undo} undo */
function undoReport(undo) {
  return [
    undo.warnings.rows.map((text) => note('warn', text)),
    more(undo.warnings),
    !undo.verified && undo.topics.rows.map(({ topic, steps }) => h('div', {}, h('h3', {}, `${topic} on ${undo.target}`), stepList(steps.map(capitalized)))),
    partitions(undo.partitions, [
      ['Partition', partitionName, 'wide'],
      ['Old start', (row) => number(row.startOffset), 'number'],
      ['Old end', (row) => number(row.endOffset), 'number'],
      ['New start', (row) => number(row.newStartOffset), 'number'],
      ['Returned', (row) => number(row.records), 'number'],
    ]),
    undo.groups.total > 0 && table(undo.groups.rows, [
      ['Group', (row) => row.group, 'wide'],
      ['Partition', partitionName],
      ['Moved to', (row) => number(row.newOffset), 'number'],
      ['Reads again, at most', (row) => number(row.readAgainMax), 'number'],
      ['Unread, at most', (row) => number(row.unread), 'number'],
    ]),
    more(undo.groups),
  ];
}

/** @param {Restore} it */
function restoreReport(it) {
  return [
    note('info', `The restore point is that of ${dateTime(it.pointMs + 999)}. Its records take ${bytes(it.bytes)} on each replica.`),
    partitions(it.partitions, [
      ['Partition', partitionName, 'wide'],
      ['Start', (row) => number(row.startOffset), 'number'],
      ['End', (row) => number(row.endOffset), 'number'],
      ['Size', (row) => bytes(row.bytes), 'number'],
    ]),
    names('Groups', it.groups),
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
    it.nextSteps && it.nextSteps.length > 0 && h('div', {}, h('h3', {}, 'Next steps'), stepList(it.nextSteps)),
    it.consistency && (isConsistent ? consistentPoint(it.consistency) : tornTransactions(it.consistency)),
    it.lag !== undefined && note('info', `Offsets still to copy: ${it.lag === null ? 'unknown' : number(it.lag)}.`),
    it.loss && (action === 'promote' ? lossWarnings(it.loss) : lossReport(it.loss)),
    it.failback && failbackReport(it.failback),
    it.restore && restoreReport(it.restore),
    it.undo && undoReport(it.undo),
    it.truncation && truncationReport(it.truncation),
    it.verification && verification(it.verification),
    names('Configs', it.configs),
    names('Configs to delete', it.unset),
    names('Topics', it.topics),
    names('Already in this state', it.unchanged));
}
