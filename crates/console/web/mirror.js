// The page of one mirror, and its tabs.

import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { groupsTab } from './groups.js';
import { historyTab } from './history.js';
import { restoreTab } from './restore.js';
import { mirrorTools, summaryTab, useCheck, verdict } from './summary.js';
import { partitionsTab, topicsTab } from './topics.js';
import { verifyTab } from './verify.js';
import { note } from './widgets.js';

/** @typedef {(mirror: Mirror, overview: Overview, check: import('./summary.js').CheckResource) => Child} Tab */

/** @type {[path: string, label: string, create: () => Tab][]} */
const TABS = [
  ['summary', 'Summary', () => summaryTab],
  ['topics', 'Topics', topicsTab],
  ['groups', 'Groups', groupsTab],
  ['verify', 'Verify and drill', () => verifyTab],
  ['restore', 'Restore', () => restoreTab],
  ['history', 'History', historyTab],
];

/**
 * @param {string} name
 * @param {string} [tab]
 * @param {string} [topic]
 * @returns {(overview: Overview) => Child}
 */
export function mirrorPage(name, tab, topic) {
  const [current, , create] = TABS.find(([path]) => path === tab) ?? TABS[0];
  const content = topic ? partitionsTab(topic) : create();
  return (overview) => {
    const mirror = overview.mirrors.find((it) => it.mirror === name);
    if (!mirror) return note('bad', `Mirror ${name} does not exist, or you are not allowed to describe it.`);
    const check = useCheck(mirror, overview);
    return [
      h('div.heading', {},
        h('div.title', {}, h('h1', {}, name), h('span.hint', {}, `from ${mirror.sourceBootstrap}`)),
        h('div.tools.wide', {}, mirrorTools(mirror))),
      verdict(mirror, check),
      h('nav.tabs', { 'aria-label': 'Mirror' }, TABS.map(([path, label]) =>
        h('a', { href: `#/${mirrorPath(name, path)}`, 'aria-current': path === current && 'page' }, label))),
      h('div.stack', { 'data-key': location.hash }, content(mirror, overview, check)),
    ];
  };
}
