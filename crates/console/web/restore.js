// The restore points of a mirror, and the space that they take.

import { actionButton } from './actions.js';
import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { UNKNOWN, bytes, count, dateTime, duration, number } from './format.js';
import { timeline } from './history.js';
import { use } from './poll.js';
import { card, empty, loaded, more, note, table } from './widgets.js';

const EVERY_MS = 10_000;

/** @param {number | null} ms Rounded up, so that a restore to the shown time finds the point. */
const pointTime = (ms) => (ms === null ? UNKNOWN : dateTime(ms + 999));

/** @param {Archive} archive */
function points({ points: total, firstMs, lastMs, retentionMs, topics, warnings }) {
  return [
    warnings.map((text) => note('warn', text)),
    retentionMs === 0 && note('info', 'No restore points are being taken. To survive a deletion at the source, set mirror.archive.retention.ms above 0.'),
    total === 0 ? empty('No restore points.') : [
      h('p.text', {}, `${count(total, 'point')} from ${pointTime(firstMs)} to ${pointTime(lastMs)}.`,
        retentionMs > 0 && ` They are kept for ${duration(retentionMs)}.`),
      table(topics.rows, [
        ['Topic', (it) => h('span.name', {}, it.topic), 'wide'],
        ['Partitions', (it) => number(it.partitions), 'number optional'],
        ['First point', (it) => pointTime(it.firstMs), 'number'],
        ['Last point', (it) => pointTime(it.lastMs), 'number'],
      ]),
      more(topics),
    ],
  ];
}

/** @param {Archive} archive */
function space({ brokers, bucket }) {
  const rows = brokers.map((it) => ({
    place: `Broker ${it.broker}`,
    size: it.bytes,
    remark: it.discardedMs === null ? '' : `At its bound, it discarded what was removed before ${pointTime(it.discardedMs)}`,
  }));
  const remark = bucket?.newestPointMs ? `Newest point: ${pointTime(bucket.newestPointMs)}` : 'No point yet';
  return table(bucket ? [...rows, { place: bucket.url, size: bucket.bytes, remark }] : rows, [
    ['Place', (it) => it.place],
    ['Size', (it) => bytes(it.size), 'number'],
    ['', (it) => it.remark, 'wide'],
  ]);
}

/**
 * After a deletion, all that its topics have had since. A point from before the deletion would lack
 * their newest records. Otherwise all topics at the latest point.
 * @param {Archive} archive
 * @param {Verdict['undo']} deletion
 * @returns {Partial<ActionRequest>}
 */
function restorePreset({ lastMs, topics }, deletion) {
  const lastPoints = topics.rows.filter((row) => deletion?.topics.includes(row.topic)).map((row) => row.lastMs ?? Infinity);
  const pointMs = Math.ceil(Math.min(lastMs ?? 0, ...lastPoints) / 1000) * 1000;
  return deletion ? { all: false, topics: deletion.topics, sinceMs: deletion.sinceMs ?? pointMs } : { all: true, timeMs: pointMs };
}

/** @type {import('./mirror.js').Tab} */
export function restoreTab({ mirror, verdict }) {
  /** @type {import('./poll.js').Resource<Archive>} */
  const archive = use(mirrorPath(mirror, 'archive'), EVERY_MS);
  /** @type {import('./poll.js').Resource<MirrorHistory>} */
  const history = use(`${mirrorPath(mirror, 'history')}?kind=deletion,compaction,archive&limit=20`, EVERY_MS);
  return [
    card('Restore points', archive.data?.points ? actionButton('restore', mirror, 'plain', restorePreset(archive.data, verdict.undo)) : null, loaded(archive, points)),
    card('Deletions, restores and purges', actionButton('undo', mirror, 'plain', { all: false, topics: verdict.undo?.topics, sinceMs: verdict.undo?.sinceMs ?? undefined }), loaded(history, timeline)),
    card('Space', null, loaded(archive, space)),
  ];
}
