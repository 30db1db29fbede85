// The results of verifications, and the drills that exist.

import { actionButton } from './actions.js';
import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { dateTime, number } from './format.js';
import { timeline } from './history.js';
import { showJob, useJobs } from './jobs.js';
import { use } from './poll.js';
import { findings } from './summary.js';
import { button, card, empty, loaded, table } from './widgets.js';

const EVERY_MS = 10_000;

/** @type {import('./mirror.js').Tab} */
export function verifyTab({ mirror }, _, check) {
  /** @type {import('./poll.js').Resource<MirrorHistory>} */
  const history = use(`${mirrorPath(mirror, 'history')}?kind=verify,repair&limit=20`, EVERY_MS);
  /** @type {import('./poll.js').Resource<{drills: Drill[]}>} */
  const drills = use(mirrorPath(mirror, 'drills'), EVERY_MS);
  const latest = useJobs().data?.jobs.find((it) => it.action === 'verify' && it.mirror === mirror);
  return [
    card('Verification', [latest && button('Your latest result', () => showJob(latest), 'quiet'), actionButton('verify', mirror)],
      loaded(check, ({ items }) => findings(items.filter((it) => it.id === 'verify'), true)),
      loaded(history, (it) => it.events.length > 0 && timeline(it))),
    card('Drills', actionButton('drill', mirror), loaded(drills, (it) => (it.drills.length === 0
      ? empty('No drills. A drill gives you writable copies of the topics while mirroring continues.')
      : table(it.drills, [
        ['Prefix', (drill) => h('span.name', {}, drill.prefix), 'wide'],
        ['Topics', (drill) => number(drill.topics.total), 'number'],
        ['Created', (drill) => dateTime(drill.createdMs), 'number optional'],
        ['', ({ prefix }) => actionButton('deleteDrill', mirror, 'plain', { prefix }), 'number'],
      ])))),
  ];
}
