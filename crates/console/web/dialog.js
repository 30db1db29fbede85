// The one modal dialog.

import { h, patch, redraw } from './dom.js';

const element = /** @type {HTMLDialogElement} */ (document.querySelector('dialog'));
/** @type {(() => Element) | undefined} */
let view;
let cluster = '';

/** @param {Session} session Every dialog names its cluster. */
export function nameCluster({ clusterId, bootstrap }) {
  cluster = `Cluster ${clusterId} at ${bootstrap}`;
}

/** @param {() => Element} content */
export function openDialog(content) {
  view = content;
  redraw();
}

export function closeDialog() {
  view = undefined;
  redraw();
}

/**
 * @param {string} step A dialog with another step shares no elements with this one.
 * @param {string} title
 * @param {Child} body
 * @param {Child} buttons
 * @param {() => void} [submit]
 */
export function dialogForm(step, title, body, buttons, submit) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit?.();
  };
  return h('form', { 'data-key': step, onsubmit },
    h('header', {}, h('h2', { id: 'dialog-title' }, title), h('p.hint', {}, cluster)),
    h('div.body.stack', {}, body), h('footer.tools', {}, buttons));
}

export function renderDialog() {
  const before = element.firstChild;
  patch(element, view ? view() : []);
  if (!view) element.close();
  else if (!element.open) element.showModal();
  if (element.firstChild !== before) /** @type {HTMLElement | null} */ (element.querySelector('[autofocus]'))?.focus();
}

element.addEventListener('cancel', closeDialog);
element.addEventListener('close', () => element.open || closeDialog());
