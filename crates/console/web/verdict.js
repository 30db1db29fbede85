// The verdict on a mirror, which the server words.

import { h } from './dom.js';
import { worded } from './format.js';

const DELETIONS_SHOWN = 10;

/** @type {Record<Situation, Tone>} */
const TONES = {
  empty: 'muted',
  healthy: 'good',
  needsAttention: 'warn',
  lagging: 'warn',
  paused: 'warn',
  stalled: 'bad',
  rejected: 'bad',
  credentialsUnusable: 'bad',
  partlyUnreachable: 'bad',
  sourceDown: 'bad',
  failedOver: 'info',
  splitBrain: 'bad',
  failingBack: 'info',
};

/** @type {Partial<Record<string, Tone>>} These replace the tone of the situation. */
const DIAGNOSIS_TONES = { noQuorum: 'bad', notReady: 'bad', newTopics: 'warn', mirrorAgain: 'warn', unfinishedUndo: 'warn' };

/** @param {Verdict} verdict */
export const isDisaster = ({ action }) => action?.kind === 'failover';

/** @param {Verdict} verdict */
export const toneOf = (verdict) => (isDisaster(verdict) ? 'bad' : DIAGNOSIS_TONES[verdict.diagnosis] ?? TONES[verdict.situation]);

/**
 * What would be lost, and what to do.
 * @param {Verdict} verdict
 */
export function verdictDetails(verdict) {
  const { loss, advice, action, deletions = [] } = verdict;
  return [
    loss !== null && h(isDisaster(verdict) ? 'strong' : 'p', {}, loss),
    h('p', {}, worded(advice), action && [' ', h('code', {}, action.command)]),
    deletions.slice(0, DELETIONS_SHOWN).map(({ topic, undo, accept }, index) => [
      index > 0 && h('p', {}, `If the deletion in ${topic} was a mistake: `, h('code', {}, undo)),
      h('p', {}, 'If it was intended, accept it: ', h('code', {}, accept)),
    ]),
    deletions.length > DELETIONS_SHOWN && h('p', {}, 'More topics have deletions. ', h('code', {}, 'tarn mirror status --json'), ' lists their commands.'),
  ];
}

/** @param {string[]} steps */
export const stepList = (steps) => h('ol.steps', {}, steps.map((text) => h('li', {}, text)));
