// The events of a mirror as a timeline, newest first.

import { mirrorPath } from './api.js';
import { h, inputOf, redraw } from './dom.js';
import { capitalized, count, dateTime } from './format.js';
import { use } from './poll.js';
import { button, card, empty, loaded, note } from './widgets.js';

const [EVENTS_STEP, EVENTS_MAX] = [100, 1_000];
const FILTERS = {
  'All events': '',
  Commands: 'command',
  Problems: 'failure,skip,cut,deletion,compaction,split-brain,dropped',
  'Failovers and promotes': 'failover,loss,promote',
  'Verifications and drills': 'verify,repair,drill',
  'State changes': 'transition',
};
/** @type {Record<string, Tone>} */
const TONES = { failure: 'bad', 'split-brain': 'bad', skip: 'warn', cut: 'warn', deletion: 'warn', loss: 'warn', dropped: 'warn', failover: 'warn', command: 'info', promote: 'info' };

/** @param {MirrorEvent} event */
function subject({ topic, partitions: { total, rows }, broker }) {
  const which = total === 1 ? `${topic}-${rows[0]}` : total > 1 ? `${topic}, ${count(total, 'partition')}` : topic;
  return `${topic === null ? '' : `${which} · `}broker ${broker}`;
}

/** @param {MirrorHistory} history */
export function timeline({ events, unreadable }) {
  return [
    unreadable > 0 && note('warn', `${count(unreadable, 'event')} could not be read.`),
    events.length === 0 ? empty('No events found.') : h('ol.timeline', {}, events.map((it) => h(`li.${TONES[it.kind] ?? 'muted'}`, {},
      h('time', {}, dateTime(it.timeMs)),
      h('div', {},
        h('strong', {}, capitalized(it.kind)), ' ', h('span.hint', {}, subject(it)),
        h('p', {}, it.text),
        it.loss && h('p', {}, it.loss.join(' ')))))),
  ];
}

/** @returns {import('./mirror.js').Tab} */
export function historyTab() {
  let [kinds, limit] = ['', EVENTS_STEP];
  const onchange = (/** @type {Event} */ event) => {
    [kinds, limit] = [inputOf(event).value, EVENTS_STEP];
    redraw();
  };
  const older = () => {
    limit = Math.min(2 * limit, EVENTS_MAX);
    redraw();
  };
  return ({ mirror }) => {
    /** @type {import('./poll.js').Resource<MirrorHistory>} */
    const history = use(`${mirrorPath(mirror, 'history')}?kind=${kinds}&limit=${limit}`, 50 * limit);
    const options = Object.entries(FILTERS).map(([label, value]) => h('option', { value, selected: value === kinds }, label));
    return card('History', h('select', { 'aria-label': 'Kind of events', onchange }, options), loaded(history, (it) => [
      timeline(it),
      it.hasOlder && h('footer.pager', {}, limit < EVENTS_MAX
        ? button('Show older events', older)
        : h('span.hint', {}, 'For older events, use tarn mirror history.')),
    ]));
  };
}
