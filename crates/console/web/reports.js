// The preview of an action and its result, which have the same parts.

import { h } from './dom.js';
import { bytes, capitalized, count, dateTime, number } from './format.js';
import { stepList } from './verdict.js';
import { badge, more, note, table, warnings } from './widgets.js';

/** @param {{topic: string, partition: number}} row */
export const partitionName = (row) => (row.partition < 0 ? row.topic : `${row.topic}-${row.partition}`);

/**
 * @param {string} title
 * @param {Rows<string> | undefined} list
 */
export function names(title, list) {
  return list && list.total > 0 && h('div', {},
    h('h3', {}, `${title} (${number(list.total)})`),
    h('ul.chips', {}, list.rows.map((name) => h('li', {}, name))), more(list));
}

/**
 * @template T
 * @param {Rows<T>} list
 * @param {[string, (row: T) => Child, string?][]} columns
 */
export function partitions(list, columns) {
  return list.total > 0 && h('details.rows', {}, h('summary', {}, count(list.total, 'partition')), table(list.rows, columns), more(list));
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

/** @param {Undo} undo */
function undoReport(undo) {
  return [
    warnings(undo.warnings.rows),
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
    note('info', `The restore point is that of ${dateTime(it.pointMs + 999)}. `,
      it.sinceMs !== null && `The copies also get what was deleted since ${dateTime(it.sinceMs)}. `, `The records take ${bytes(it.bytes)} on each replica.`),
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

/** @param {ActionReport} it */
export const nextSteps = (it) => it.nextSteps && it.nextSteps.length > 0 && h('div', {}, h('h3', {}, 'Next steps'), stepList(it.nextSteps));

/** @param {ActionReport} it */
export function report(it) {
  return h('div.stack', {},
    it.failed?.rows.map(({ topic, error }) => note('bad', `${topic}: ${error}`)),
    it.failed && more(it.failed),
    nextSteps(it),
    it.lag !== undefined && note('info', `Offsets still to copy: ${it.lag === null ? 'unknown' : number(it.lag)}.`),
    it.loss && [warnings(it.loss.warnings.rows.map(capitalized)), more(it.loss.warnings)],
    it.salvage && note('info', `Found ${count(it.salvage.records, 'record')} that the failover lost, ${number(it.salvage.newRecords)} of them new.`),
    it.failback && it.failback.text !== '' && note('info', it.failback.text.trim()),
    it.restore && restoreReport(it.restore),
    it.undo && undoReport(it.undo),
    it.truncation && truncationReport(it.truncation),
    it.verification && verification(it.verification),
    names('Configs', it.configs),
    names('Configs to delete', it.unset),
    names('Topics', it.topics),
    names('Already in this state', it.unchanged));
}
