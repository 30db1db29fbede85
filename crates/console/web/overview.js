// The first page: each mirror with its readiness, those with problems first.

import { actionButton } from './actions.js';
import { mirrorPath } from './api.js';
import { h } from './dom.js';
import { briefFindings, figures, isActive, mirrorTools, onRequest, problems, useCheck, verdict } from './summary.js';
import { Pager, empty, loaded } from './widgets.js';

/**
 * @param {Mirror} mirror
 * @param {Overview} overview
 */
function mirrorCard(mirror, overview) {
  const [name, check] = [mirror.mirror, useCheck(mirror, overview)];
  const href = `#/${mirrorPath(name)}`;
  return h('section.card', { 'data-key': name, 'aria-label': `Mirror ${name}` },
    h('header', {},
      h('div.title', {}, h('h2', {}, h('a', { href }, name)), h('span.hint', {}, `from ${mirror.sourceBootstrap}`)),
      h('div.tools.wide', {}, h('a', { href }, 'Details'), mirrorTools(mirror))),
    verdict(mirror, check),
    onRequest(mirror,
      figures(mirror, overview, check),
      problems(mirror),
      isActive(mirror) && (check.data ?? check.error) && loaded(check, briefFindings)));
}

/** @returns {(overview: Overview) => Child} */
export function overviewPage() {
  // Each card runs a readiness check.
  const pager = new Pager(5);
  return (overview) => {
    const found = overview.mirrors.filter((it) => it.mirror.toLowerCase().includes(pager.search.toLowerCase()));
    found.sort((a, b) => Number(a.healthy) - Number(b.healthy) || Number(isActive(b)) - Number(isActive(a)));
    return [
      h('div.heading', {}, h('h1', {}, 'Mirrors'), h('div.tools', {},
        (overview.mirrors.length > pager.limit || pager.search !== '') && pager.searchBox('Search mirrors'),
        actionButton('create', ''))),
      overview.mirrors.length === 0 && h('section.card', {}, empty(
        h('h2', {}, 'No mirrors'),
        h('p', {}, 'This cluster has no mirror that you are allowed to describe.'))),
      h('div.stack', {}, found.slice(pager.offset, pager.offset + pager.limit).map((it) => mirrorCard(it, overview))),
      pager.controls(found.length),
    ];
  };
}
