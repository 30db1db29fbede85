// The one modal dialog.

import { h, patch, redraw } from './dom.js';
import { enterDialog, visit } from './visits.js';

const element = /** @type {HTMLDialogElement} */ (document.querySelector('dialog'));
let cluster = '';

/** @param {Session} session Every dialog names its cluster. */
export function nameCluster({ clusterId, bootstrap }) {
  cluster = `Cluster ${clusterId} at ${bootstrap}`;
}

/** @param {() => Element} content */
export function openDialog(content) {
  enterDialog();
  visit().dialog = content;
  redraw();
}

export function closeDialog() {
  visit().dialog = undefined;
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

/** @param {string} selector */
const focus = (selector) => /** @type {HTMLElement | null} */ (document.querySelector(selector))?.focus();

/** Moves the focus to the first field that the user sees, unless another field has it. */
export function focusField() {
  const fields = /** @type {NodeListOf<HTMLElement>} */ (element.querySelectorAll('input, textarea'));
  if (!document.activeElement?.matches('input, textarea')) [...fields].find((it) => it.checkVisibility())?.focus();
}

export function renderDialog() {
  const [before, wasOpen, view] = [element.firstChild, element.open, visit().dialog];
  patch(element, view ? view() : []);
  if (view) {
    if (!wasOpen) element.showModal();
    if (element.firstChild !== before || document.activeElement === document.body) focus('dialog [autofocus]');
  } else if (wasOpen) {
    element.close();
    // The action can have removed the button that opened it.
    if (document.activeElement === document.body) focus('.menu > summary');
  }
}

element.addEventListener('cancel', closeDialog);
element.addEventListener('close', () => element.open || !element.firstChild || closeDialog());
