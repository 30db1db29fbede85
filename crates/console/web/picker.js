// The source's topics that are not in the mirror, to choose from.

import { mirrorPath } from './api.js';
import { h, inputOf, redraw } from './dom.js';
import { number } from './format.js';
import { use } from './poll.js';
import { Pager, button, more } from './widgets.js';

export class TopicPicker {
  pager = new Pager();
  /** Counts the changes of the request's topics, so that their text field is replaced. */
  revision = 0;

  /** @param {ActionRequest} request */
  constructor(request) {
    this.request = request;
  }

  /**
   * @param {string[]} names
   * @param {boolean} isChosen
   */
  choose(names, isChosen) {
    const chosen = new Set(this.request.topics);
    names.forEach((name) => (isChosen ? chosen.add(name) : chosen.delete(name)));
    this.request.topics = [...chosen];
    this.revision += 1;
    redraw();
  }

  render() {
    /** @type {import('./poll.js').Resource<Rows<string>>} */
    const { data, error } = use(mirrorPath(this.request.mirror, 'source-topics'), Infinity);
    if (!data) return h('p.hint', {}, error ? `The source's topics cannot be listed. ${error.message}` : "Listing the source's topics…");
    if (data.total === 0) return h('p.hint', {}, 'The source has no other topic that can be added.');
    const { pager } = this;
    const found = data.rows.filter((name) => name.toLowerCase().includes(pager.search.toLowerCase()));
    const row = (/** @type {string} */ name) => h('label.check', {},
      h('input', { type: 'checkbox', checked: this.request.topics?.includes(name), onchange: (event) => this.choose([name], inputOf(event).checked) }),
      name);
    return h('div.stack', {},
      h('div.tools', {}, pager.searchBox("Search the source's topics"), button(`Select all ${number(found.length)}`, () => this.choose(found, true))),
      h('div.picker', {}, found.slice(pager.offset, pager.offset + pager.limit).map(row)),
      pager.controls(found.length),
      more(data));
  }
}
