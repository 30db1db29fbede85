// The brokers of this cluster, as in `tarn cluster status`.

import { h } from './dom.js';
import { UNKNOWN, number } from './format.js';
import { use } from './poll.js';
import { badge, icon, loaded, note, table, tile } from './widgets.js';

/** @param {ClusterStatus} status */
function content({ problem, hasController, partitions, offline, underReplicated, brokers }) {
  return [
    problem !== null && note('bad', problem),
    h('dl.tiles', {},
      tile('Controller', hasController ? [icon('good'), 'Active'] : [icon('bad'), 'None'], ''),
      tile('Partitions', number(partitions), ''),
      tile('Offline', number(offline), ''),
      tile('Under-replicated', number(underReplicated), '')),
    table(brokers, [
      ['Broker', (row) => row.broker],
      ['State', (row) => (row.running ? badge('good', 'Running') : badge('bad', 'Down'))],
      ['Address', (row) => row.address ?? UNKNOWN, 'wide'],
      ['Rack', (row) => row.rack ?? UNKNOWN, 'optional'],
      ['Replicas', (row) => number(row.replicas), 'number optional'],
      ['Leaders', (row) => number(row.leaders), 'number'],
    ]),
  ];
}

export function clusterPage() {
  return [h('div.heading', {}, h('h1', {}, 'Brokers')), h('section.card', {}, loaded(use('cluster', 10_000), content))];
}
