// The login form.

import { call } from './api.js';
import { h, redraw } from './dom.js';
import { note, submitButton } from './widgets.js';

let problem = '';
let isBusy = false;

/** @param {(session: Session) => void} onLogin */
export function loginPage(onLogin) {
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isBusy) return;
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    [problem, isBusy] = ['', true];
    redraw();
    /** @type {{data?: Session, error?: Error}} */
    const { data, error } = await call('POST', 'session', Object.fromEntries(fields));
    [problem, isBusy] = [error?.message ?? '', false];
    if (data) onLogin(data);
    redraw();
  };
  return h('main.login', { 'data-key': 'login' }, h('form.card', { onsubmit },
    h('img', { src: 'icon.svg', alt: '', width: 40, height: 40 }),
    h('h1', {}, 'Log in to Tarn'),
    h('p.hint', {}, 'Use your Kafka user of this cluster.'),
    h('label.field', {}, 'User', h('input', { name: 'user', autocomplete: 'username', autocapitalize: 'none', required: true, autofocus: true })),
    h('label.field', {}, 'Password', h('input', { name: 'password', type: 'password', autocomplete: 'current-password', required: true })),
    problem !== '' && note('bad', problem),
    submitButton('Log in', isBusy)));
}
