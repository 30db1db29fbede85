// The preview and the result of a failover: one loss figure, the offset gap, the worst warning, and details on request.

import { h } from './dom.js';
import { capitalized, count, dateTime, duration, number, worded } from './format.js';
import { names, nextSteps, partitionName, partitions } from './reports.js';
import { commandLine, disclosure, more, note } from './widgets.js';

/** @param {Consistency} point */
function tornTransactions({ available, tornCount, unmatchedCommits }) {
  const remedy = available ? ' With the option Consistent, each is kept whole or not at all.' : '';
  return [
    ...tornCount ? [`This failover tears ${count(tornCount, 'transaction')}.${remedy}`] : [],
    ...unmatchedCommits ? [`The transactions of ${count(unmatchedCommits, 'commit marker')} are unknown and may be torn.`] : [],
  ];
}

/**
 * The warnings in a report, the most important first. The offset gap and the notes have their own places.
 * @param {ActionReport} report
 */
function concerns({ failed, fences, consistency, consistent, loss }) {
  const unfenced = fences?.rows.find((fence) => fence.state === 'impossible');
  return [
    ...failed?.rows.map(({ topic, error }) => `Topic ${topic} cannot fail over: ${error}`) ?? [],
    ...consistency && !consistent ? tornTransactions(consistency) : [],
    ...consistent && consistency?.heldBecause ? [`The consistent point is held back, because ${consistency.heldBecause}.`] : [],
    ...unfenced ? [`Topic ${unfenced.topic} cannot be fenced: ${unfenced.reason}`] : [],
    ...loss?.warnings.rows.filter((text) => text !== loss.reuseWarning && !loss.notes.rows.includes(text)).map(capitalized) ?? [],
    ...loss?.partial ? ['The loss report is incomplete, because a partition leader has not responded or is still stopping.'] : [],
  ];
}

/** @param {Loss} loss */
function lossDetails(loss) {
  return [
    more(loss.warnings),
    loss.notes.rows.map((text) => h('p', {}, capitalized(text))),
    h('p', {}, loss.summary.join(' ')),
    partitions(loss.partitions, [
      ['Partition', (it) => [partitionName(it), it.groups.length > 0 && h('div.reason.warn', {}, `Lost records were read by ${it.groups.join(', ')}`)], 'wide'],
      ['Source end', (it) => number(it.sourceEnd), 'number optional'],
      ['Local end', (it) => number(it.localEnd), 'number optional'],
      ['Lost', (it) => (it.lost === null ? 'unknown' : `${it.exact ? '' : '≥ '}${number(it.lost)}`), 'number'],
      ['Open transactions', (it) => number(it.openTransactions), 'number'],
    ]),
  ];
}

/** @param {Consistency} point */
function consistentPoint(point) {
  if (!point.available) return null;
  if (point.pointTimeMs === null && point.truncatedOffsets === 0) return h('p', {}, 'The consistent point is the end of the copy. Every copied commit is kept.');
  const when = point.pointTimeMs === null
    ? 'before the offsets of connectors whose output may not be copied'
    : `${dateTime(point.pointTimeMs)}, ${duration(point.goesBackMs)} before the newest copied commit`;
  return [
    h('p', {}, `The consistent point is ${when}. The loss includes ${count(point.truncatedOffsets, 'truncated offset')}, which are saved: see tarn mirror truncated.`),
    partitions(point.partitions, [
      ['Partition', partitionName, 'wide'],
      ['Truncate to', (it) => number(it.offset), 'number'],
      ['Local end', (it) => number(it.endOffset), 'number'],
    ]),
  ];
}

/**
 * @param {ActionReport} report
 * @param {string[]} warnings Those that are not shown elsewhere.
 * @param {string} command
 */
function details({ loss, consistency, consistent, topics, unchanged }, warnings, command) {
  const torn = consistency?.torn.map((it) => h('p', {}, `${it.transactionalId ?? '(hidden)'}: committed in ${it.committedIn.join(', ')}; missing in ${it.missingIn.join(', ')}`));
  return disclosure(warnings.length > 0 ? `Details and ${count(warnings.length, 'more warning')}` : 'Details',
    warnings.map((text) => h('p.reason.warn', {}, worded(text))),
    loss && lossDetails(loss),
    consistency && (consistent ? consistentPoint(consistency) : torn),
    names('Topics', topics),
    names('Failed over already', unchanged),
    commandLine(command));
}

/**
 * The offsets that are known to be lost, and the server's words for what else may be.
 * @param {ActionReport} report
 */
function lossFigure({ loss, verdict }) {
  const lost = loss?.lostAtLeast ?? null;
  return h('div.loss', {},
    h('h3', {}, lost === null ? 'Loss' : 'Known loss'),
    h('strong', {}, lost === null ? 'Unknown' : count(lost, 'offset')),
    h('p', {}, verdict?.loss ?? loss?.summary.join(' ')));
}

/**
 * The choice that cannot be changed after the failover, if it has an effect.
 * @param {Loss} loss
 */
function offsetGapChoice({ offsetGap, reuseWarning }) {
  if (offsetGap > 0) {
    const skipped = `Each partition skips ${count(offsetGap, 'offset')}. The gap cannot be changed after the failover.`;
    return h('p', {}, h('strong', {}, skipped), reuseWarning && ` ${reuseWarning}.`);
  }
  return reuseWarning && h('p', {},
    h('strong', {}, 'No offset gap is set, and none can be added after the failover. '),
    'New records can reuse the offsets of lost ones. Flink, Spark and other applications that store offsets outside Kafka then skip them. ',
    'To prevent that, enter a gap such as 1000000 under Options.');
}

/**
 * The recorded loss of such topics is that of their first failover.
 * @param {ActionReport} report
 */
const onlyRevertsCutover = ({ topics, cutOver }) => topics?.total === 0 && Boolean(cutOver?.total);

/** @param {Plan} plan */
export function failoverPreview({ report, warnings, command }) {
  const { verdict, loss, fenceWarning } = report;
  if (loss?.denied) return note('bad', loss.warnings.rows.map((text) => h('p', {}, capitalized(text))));
  const [first, ...others] = [...warnings.filter((text) => text !== fenceWarning), ...concerns(report)];
  const objection = verdict && verdict.action?.kind !== 'failover' && h('p', {}, h('strong', {}, 'A failover is not advised. '), verdict.advice, ' ', h('code', {}, verdict.action?.command));
  const gap = loss && !onlyRevertsCutover(report) && offsetGapChoice(loss);
  const cutOver = report.cutOver?.total ?? 0;
  return [
    fenceWarning && note('bad', fenceWarning),
    verdict && h('strong', {}, verdict.state),
    !onlyRevertsCutover(report) && lossFigure(report),
    cutOver > 0 && note('warn', `This ends the failback of ${count(cutOver, 'topic')}. Tarn has every record up to the cutover, and lacks what Kafka has accepted since.`),
    h('p', {}, `This makes ${count((report.topics?.total ?? 0) + cutOver, 'topic')} writable here`,
      report.consistent && ', with whole transactions only', report.fence && ', and fences the source when it responds', '.'),
    (objection || gap || first !== undefined) && note('warn', objection, first && h('p', {}, worded(first)), gap),
    details(report, others, command),
  ];
}

/**
 * @param {Job} job
 * @param {ActionReport} result
 */
export function failoverResult({ consistent, warnings, command }, result) {
  const report = { ...result, consistent };
  const reuse = report.loss?.reuseWarning;
  const [first, ...others] = [...warnings, ...concerns(report), ...reuse ? [reuse] : []];
  return [report.loss && !onlyRevertsCutover(report) && lossFigure(report), first && note('warn', first), nextSteps(report), details(report, others, command)];
}
