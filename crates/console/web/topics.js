// The topics of a mirror and the partitions of a topic, problems first.

import { actionButton } from './actions.js';
import { call, mirrorPath } from './api.js';
import { h, redraw } from './dom.js';
import { UNKNOWN, atLeast, capitalized, count, duration, number } from './format.js';
import { use } from './poll.js';
import { Pager, button, card, empty, loaded, note, stateBadges, table } from './widgets.js';

/** @type {Verb[]} */
const SELECTION_ACTIONS = ['pause', 'resume', 'verify', 'drill', 'promote', 'failover'];

/** @type {[string, (row: Topic | Partition) => Child, string][]} */
const LAG_COLUMNS = [
  ['Lag', (it) => (it.lagRecords !== null ? number(it.lagRecords) : it.health === 'failedOver' ? UNKNOWN : atLeast(it.lagRecordsAtLeast)), 'number'],
  ['RPO', (it) => duration(it.lagMs), 'number optional'],
];

/** @param {Topic | Partition} row */
const reason = (row) => row.reason !== null && h(`div.reason.${row.health === 'failed' ? 'bad' : 'warn'}`, {}, capitalized(row.reason));

/**
 * The names of all search results, on every page.
 * @param {string} mirror
 * @param {string} search
 */
async function findAll(mirror, search) {
  const pager = Object.assign(new Pager(1_000), { search });
  const names = new Set();
  for (let total = 1; pager.offset < total; pager.offset += pager.limit) {
    /** @type {{data?: Rows<Topic>, error?: Error}} */
    const { data, error } = await call('GET', `${mirrorPath(mirror, 'topics')}?${pager.query}`);
    if (!data) return { names: [], error };
    data.rows.forEach((row) => names.add(row.topic));
    total = data.total;
  }
  return { names: [...names] };
}

/** @returns {import('./mirror.js').Tab} */
export function topicsTab() {
  const pager = new Pager();
  /** @type {Set<string>} */
  const selected = new Set();
  const checkbox = (/** @type {Topic} */ { topic }) => {
    const onchange = () => {
      if (!selected.delete(topic)) selected.add(topic);
      redraw();
    };
    return h('input', { type: 'checkbox', 'aria-label': `Select ${topic}`, checked: selected.has(topic), onchange });
  };
  /** @type {Error | undefined} */
  let problem;
  const selectAll = async (/** @type {string} */ mirror) => {
    const { names, error } = await findAll(mirror, pager.search);
    names.forEach((name) => selected.add(name));
    problem = error;
    redraw();
  };
  const clear = () => {
    selected.clear();
    redraw();
  };
  return ({ mirror }, overview) => {
    /** @type {import('./poll.js').Resource<Rows<Topic>>} */
    const topics = use(`${mirrorPath(mirror, 'topics')}?${pager.query}`, 2 * overview.refreshMs, `${overview.timeMs}`);
    const all = topics.data && button(`Select all ${number(topics.data.total)}`, () => void selectAll(mirror));
    return card('Topics', [pager.searchBox('Search names, states and reasons'), all],
      problem && note('bad', problem.message),
      loaded(topics, ({ total, rows }) => [
        rows.length === 0 ? empty('No topics found.') : table(rows, [
          ['', checkbox, 'select'],
          ['Topic', (it) => [h('a.name', { href: `#/${mirrorPath(mirror, 'topics', it.topic)}` }, it.topic), reason(it)], 'wide'],
          ['State', (it) => stateBadges(it.states, it.health === 'stalled')],
          ['Partitions', (it) => number(it.partitions), 'number optional'],
          ...LAG_COLUMNS,
        ]),
        pager.controls(total),
      ]),
      selected.size > 0 && h('div.selection', { role: 'group', 'aria-label': 'Selection' },
        h('strong', {}, `${count(selected.size, 'topic')} selected`),
        SELECTION_ACTIONS.map((verb) => actionButton(verb, mirror, 'plain', { topics: [...selected], all: false })),
        button('Clear', clear, 'quiet')));
  };
}

/**
 * @param {string} topic
 * @returns {import('./mirror.js').Tab}
 */
export function partitionsTab(topic) {
  const pager = new Pager();
  return ({ mirror }, overview) => {
    /** @type {import('./poll.js').Resource<Rows<Partition>>} */
    const partitions = use(`${mirrorPath(mirror, 'topics', topic)}?${pager.query}`, 2 * overview.refreshMs, `${overview.timeMs}`);
    return card(`Partitions of ${topic}`, pager.searchBox('Search numbers, states and reasons'),
      loaded(partitions, ({ total, rows }) => [
        rows.length === 0 ? empty('No partitions found.') : table(rows, [
          ['Partition', (it) => it.partition],
          ['State', (it) => [stateBadges({ [it.state]: 1 }, it.health === 'stalled'), reason(it)], 'wide'],
          ['Source offset', (it) => number(it.sourceOffset), 'number optional'],
          ['Offset here', (it) => number(it.destinationOffset), 'number optional'],
          ...LAG_COLUMNS,
        ]),
        pager.controls(total),
      ]));
  };
}
