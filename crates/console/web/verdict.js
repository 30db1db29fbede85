// The verdict on a mirror, which the server words, and the actions that suit it.

import { h } from './dom.js';
import { note } from './widgets.js';

/** @type {Record<Situation, {tone: Tone, actions: [Verb, string][]}>} */
export const SITUATIONS = {
  empty: { tone: 'muted', actions: [['add', 'primary']] },
  healthy: { tone: 'good', actions: [['promote', 'primary'], ['failover', 'plain']] },
  needsAttention: { tone: 'warn', actions: [['promote', 'plain'], ['failover', 'plain']] },
  lagging: { tone: 'warn', actions: [['promote', 'primary'], ['failover', 'plain']] },
  paused: { tone: 'warn', actions: [['promote', 'plain'], ['failover', 'plain']] },
  stalled: { tone: 'bad', actions: [['promote', 'plain'], ['failover', 'plain']] },
  rejected: { tone: 'bad', actions: [['configure', 'primary'], ['failover', 'plain']] },
  credentialsUnusable: { tone: 'bad', actions: [['configure', 'primary'], ['failover', 'plain']] },
  partlyUnreachable: { tone: 'bad', actions: [['failover', 'plain']] },
  sourceDown: { tone: 'bad', actions: [['failover', 'danger']] },
  failedOver: { tone: 'info', actions: [['failback', 'primary']] },
  splitBrain: { tone: 'bad', actions: [['failback', 'plain']] },
  failingBack: { tone: 'info', actions: [['failback', 'plain']] },
  failedBack: { tone: 'warn', actions: [['failback', 'primary']] },
};

/**
 * What would be lost, and what to do.
 * @param {Verdict} verdict
 */
export function verdictDetails({ loss, advice, command }) {
  return [loss !== null && h('p', {}, loss), h('p', {}, advice, command !== null && [' ', h('code', {}, command)])];
}

/** @param {Verdict} verdict */
export const verdictNote = (verdict) => note(SITUATIONS[verdict.situation].tone, h('strong', {}, verdict.state), verdictDetails(verdict));

/** @param {string[]} steps */
export const stepList = (steps) => h('ol.steps', {}, steps.map((text) => h('li', {}, text)));
