// Parts that several pages use.

import { h, inputOf, redraw } from './dom.js';
import { capitalized, number, worded } from './format.js';

/** Each tone has its own symbol, so that nothing depends on color alone. */
const ICONS = {
  good: 'M4.5 8.3l2.4 2.4 4.6-5',
  warn: 'M8 4.3v4.4M8 11.5v.1',
  bad: 'M5.3 5.3l5.4 5.4M10.7 5.3l-5.4 5.4',
  info: 'M8 7.4v4.3M8 4.5v.1',
  muted: 'M5 8h6',
};

/** @param {Tone} tone */
export function icon(tone) {
  return h(`svg.icon.${tone}`, { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, h('path', { d: ICONS[tone] }));
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => h(`span.badge.${tone}`, {}, text);

/**
 * @param {Tone} tone
 * @param {Child[]} content
 */
export function note(tone, ...content) {
  const parts = content.map((part) => (typeof part === 'string' ? worded(part) : part));
  return h(`div.note.${tone}`, { role: tone === 'bad' && 'alert' }, icon(tone), h('div', {}, parts));
}

/**
 * Any number of warnings in one note.
 * @param {string[]} texts
 */
export const warnings = (texts) => texts.length > 0 && note('warn', texts.map((text) => h('p', {}, worded(text))));

/**
 * Content that is shown on request.
 * @param {string} label
 * @param {Child[]} content
 */
export const disclosure = (label, ...content) => h('details.more', {}, h('summary', {}, label), h('div.stack', {}, content));

/**
 * @param {string} label
 * @param {Child} buttons
 */
export const menu = (label, buttons) => h('details.menu', {}, h('summary', {}, label), h('div', {}, buttons));

/** @param {Element} open The focus returns to its button, and so does that of a dialog that it opens. */
function closeMenu(open) {
  if (open.contains(document.activeElement)) open.querySelector('summary')?.focus();
  open.removeAttribute('open');
}

// This precedes the handler of the menu's item.
document.addEventListener('click', ({ target }) => {
  for (const open of document.querySelectorAll('.menu[open]')) {
    if (target !== open.firstChild) closeMenu(open);
  }
}, { capture: true });
document.addEventListener('keydown', ({ key }) => key === 'Escape' && document.querySelectorAll('.menu[open]').forEach(closeMenu));

/**
 * @param {string} label
 * @param {Child} value
 * @param {Child} detail
 */
export const tile = (label, value, detail) => h('div.tile', {}, h('dt', {}, label), h('dd.value', {}, value), h('dd.hint', {}, detail));

/**
 * @param {string} label
 * @param {() => void} onclick
 * @param {string} [style]
 */
export function button(label, onclick, style = 'plain') {
  return h(`button.${style}`, { type: 'button', onclick }, label);
}

/**
 * The button that submits a form. A disabled one would lose the focus during the request.
 * @param {string} label
 * @param {boolean} isBusy
 * @param {string} [style]
 */
export const submitButton = (label, isBusy, style = 'primary') => h(`button.${style}`, { 'aria-disabled': `${isBusy}`, autofocus: true }, label);

/**
 * @param {string} title
 * @param {Child} aside
 * @param {Child[]} content
 */
export function card(title, aside, ...content) {
  return h('section.card', { 'data-key': title, 'aria-label': title },
    h('header', {}, h('h2', {}, title), h('div.tools', {}, aside)), content);
}

/** @param {Child[]} content */
export const empty = (...content) => h('div.empty', {}, content);

/**
 * The content for the data of a resource, and why it is missing or stale.
 * @template T
 * @param {import('./poll.js').Resource<T>} resource
 * @param {(data: T) => Child} content
 */
export function loaded({ data, error, isStale }, content) {
  if (!data) return error ? note('bad', error.message) : empty('Loading…');
  return h('div', {},
    isStale && h('p.outdated', {}, badge('warn', 'Stale'), ' ', error?.message ?? 'Waiting for a response.'),
    h('div', {}, content(data)));
}

/**
 * @template T
 * @param {T[]} rows
 * @param {[heading: string, cell: (row: T) => Child, style?: string][]} columns
 */
export function table(rows, columns) {
  return h('div.scroll', {}, h('table', {},
    h('thead', {}, h('tr', {}, columns.map(([heading, , style]) => h('th', { class: style, scope: 'col' }, heading)))),
    h('tbody', {}, rows.map((row) => h('tr', {}, columns.map(([, cell, style]) => h('td', { class: style }, cell(row))))))));
}

/**
 * Says that a list is cut.
 * @param {Rows<unknown>} list
 */
export function more({ total, rows }) {
  return total > rows.length && h('p.hint', {}, `And ${number(total - rows.length)} more.`);
}

/** @type {Record<string, Tone>} */
const STATE_TONES = { MIRRORING: 'good', FAILED: 'bad', UNKNOWN: 'warn', PAUSED: 'warn', STOPPED: 'muted' };

/**
 * @param {States} states
 * @param {boolean} [isStalled] Whether MIRRORING makes no progress.
 */
export function stateBadges(states, isStalled = false) {
  const all = Object.entries(states);
  return h('span.badges', {}, all.map(([state, partitions]) => {
    const name = state === 'STOPPED' ? 'Failed over' : capitalized(state.toLowerCase().replace('_', ' '));
    const tone = isStalled && state === 'MIRRORING' ? 'warn' : STATE_TONES[state] ?? 'info';
    return badge(tone, all.length > 1 ? `${number(partitions)} ${name.toLowerCase()}` : name);
  }));
}

/** The search string and the position in a list that the server cuts into pages. */
export class Pager {
  search = '';
  offset = 0;

  /** @param {number} limit */
  constructor(limit = 50) {
    this.limit = limit;
  }

  get query() {
    return new URLSearchParams({ search: this.search, offset: `${this.offset}`, limit: `${this.limit}` });
  }

  /** @param {string} label */
  searchBox(label) {
    const oninput = (/** @type {Event} */ event) => {
      Object.assign(this, { search: inputOf(event).value.trim(), offset: 0 });
      redraw();
    };
    return h('input', { type: 'search', placeholder: label, 'aria-label': label, value: this.search, oninput });
  }

  /** @param {number} total */
  controls(total) {
    const step = (/** @type {string} */ label, /** @type {number} */ offset, /** @type {boolean} */ disabled) => {
      const onclick = () => {
        if (!disabled) this.offset = offset;
        redraw();
      };
      return h('button.plain', { type: 'button', 'aria-disabled': `${disabled}`, onclick }, label);
    };
    const end = this.offset + this.limit;
    return (total > this.limit || this.offset > 0) && h('footer.pager', {},
      h('span.hint', {}, `${number(Math.min(this.offset + 1, total))}–${number(Math.min(end, total))} of ${number(total)}`),
      step('Previous', this.offset - this.limit, this.offset === 0),
      step('Next', end, end >= total));
  }
}

/** @param {string} command */
export function commandLine(command, title = 'Equivalent command') {
  // The clipboard is not available on pages without TLS, except on loopback.
  const copy = navigator.clipboard && button('Copy', () => void navigator.clipboard.writeText(command));
  // A line must not break between the hyphens of an option.
  const parts = command.split(/(--[a-z-]+)/).map((part, at) => (at % 2 ? h('span.option', {}, part) : part));
  return h('div', {}, h('h3', {}, title), h('div.command', {}, h('code', {}, parts), copy));
}
