// The consumer groups that read a mirror's topics, and their offsets on both clusters.

import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { capitalized, count, number } from './format.js';
import { use } from './poll.js';
import { Pager, badge, card, empty, loaded, more, note, table } from './widgets.js';

/** @param {Group} group */
function state(group) {
  if (group.skippedBecause !== null) return badge('warn', 'Not synced');
  if (group.heldBackBy > 0) return badge('warn', `Held back by ${number(group.heldBackBy)}`);
  if (group.equal === null) return badge('muted', 'Unknown');
  return group.equal ? badge('good', 'Synced') : badge('info', 'Syncing');
}

/** @param {Group} group */
function groupRow(group) {
  return h('li', { 'data-key': group.group }, h('details', {},
    h('summary.group', {},
      h('div', {}, h('span.name', {}, group.group), group.skippedBecause !== null && h('div.reason.warn', {}, capitalized(group.skippedBecause))),
      h('span.hint', {}, `${group.shareGroup ? 'Share group, ' : ''}${count(group.offsets.total, 'partition')}`),
      state(group)),
    table(group.offsets.rows, [
      ['Partition', (it) => [`${it.topic}-${it.partition}`, it.skippedBecause !== null && h('div.reason.warn', {}, it.skippedBecause)], 'wide'],
      ['At the source', (it) => `${number(it.sourceOffset)}${it.lastKnown ? ' (last known)' : ''}`, 'number'],
      ['Here', (it) => number(it.offset), 'number'],
    ]),
    more(group.offsets)));
}

/** @returns {import('./mirror.js').Tab} */
export function groupsTab() {
  const pager = new Pager(25);
  return ({ mirror }, overview) => {
    /** @type {import('./poll.js').Resource<Rows<Group> & {problems: string[]}>} */
    const groups = use(`${mirrorPath(mirror, 'groups')}?${pager.query}`, 4 * overview.refreshMs);
    return card('Consumer groups', pager.searchBox('Search groups'), loaded(groups, ({ total, rows, problems }) => [
      h('div', {}, problems.map((text) => note('warn', capitalized(text)))),
      rows.length === 0 ? empty('No groups found.') : h('ul.findings', {}, rows.map(groupRow)),
      pager.controls(total),
    ]));
  };
}
