// The frame of all pages. The whole page is rendered from the state after each change.

import { call } from './api.js';
import { clusterPage } from './cluster.js';
import { nameCluster, renderDialog } from './dialog.js';
import { h, patch, redraw } from './dom.js';
import { time } from './format.js';
import { jobsPage, runningJobs } from './jobs.js';
import { loginPage } from './login.js';
import { mirrorPage } from './mirror.js';
import { overviewPage } from './overview.js';
import { sweep, use } from './poll.js';
import { forgetSamples, record } from './samples.js';
import { forgetVisits, visit } from './visits.js';
import { badge, button, empty, note, warnings } from './widgets.js';

const root = /** @type {Element} */ (document.querySelector('#page'));
/** @type {Session | undefined} */
let session;
let refreshMs = 2_000;
let logoutProblem = '';

/** @returns {(overview: Overview) => Child} */
function route() {
  const [section, ...names] = location.hash.slice(2).split('/');
  if (section === 'jobs') return jobsPage;
  if (section === 'brokers') return clusterPage;
  // The names of mirrors and topics have no characters that a URL encodes.
  return section === 'mirrors' && names[0] ? mirrorPage(names[0], names[1], names[2]) : overviewPage();
}

const page = () => (visit().page ??= route());

/** @param {Session | undefined} next */
function setSession(next) {
  [session, logoutProblem] = [next, ''];
  if (next) nameCluster(next);
  forgetSamples();
  forgetVisits();
  redraw();
}

async function logOut() {
  const { error } = await call('DELETE', 'session');
  if (!error || error.kind === 'unauthenticated') return setSession(undefined);
  logoutProblem = `You are still logged in. ${error.message}`;
  redraw();
}

/**
 * @param {Session} user
 * @param {import('./poll.js').Resource<Overview>} overview
 */
function topBar({ user }, { data, isStale }) {
  const isJobs = page() === jobsPage;
  const isBrokers = page() === clusterPage;
  return h('header.top', {},
    h('a.brand', { href: '#/' }, h('img', { src: 'icon.svg', alt: '', width: 24, height: 24 }), 'Tarn'),
    h('nav', { 'aria-label': 'Main' },
      h('a', { href: '#/', 'aria-current': !isJobs && !isBrokers && 'page' }, 'Mirrors'),
      h('a', { href: '#/brokers', 'aria-current': isBrokers && 'page' }, 'Brokers'),
      h('a', { href: '#/jobs', 'aria-current': isJobs && 'page' }, 'Jobs')),
    h('div.tools', {},
      data && (isStale ? badge('warn', 'Stale') : h('span.hint.optional', {}, `Updated ${time(data.timeMs)}`)),
      user !== null && [h('span.user', {}, user), button('Log out', () => void logOut(), 'quiet')]));
}

/** @param {import('./poll.js').Resource<Overview>} overview */
function content({ data, error }) {
  // This page explains why the status may be unavailable.
  if (page() === clusterPage) return clusterPage();
  if (data) return page()(data);
  return error ? note('bad', error.message) : empty('Loading…');
}

/** @param {Session} user */
function frame(user) {
  /** @type {import('./poll.js').Resource<Overview>} */
  const overview = use('mirrors', refreshMs);
  const { data, error, isStale } = overview;
  if (data) record(data);
  refreshMs = data?.refreshMs ?? refreshMs;
  return [
    topBar(user, overview),
    h('main', { 'data-key': 'console' },
      h('div.stack.banners', {},
        logoutProblem !== '' && note('bad', logoutProblem),
        data && isStale && note('bad', h('strong', {}, `This page is stale. It shows the state at ${time(data.timeMs)}. `), error?.message ?? 'Waiting for a response.'),
        warnings(data?.unreachableBrokers ?? []),
        runningJobs()),
      h('div.stack', { class: isStale ? 'stack stale' : undefined }, content(overview))),
    h('footer.bottom.hint', {}, `Tarn ${user.version} · node ${user.node} · cluster ${user.clusterId}`),
  ];
}

let isScheduled = false;

function render() {
  isScheduled = false;
  patch(root, session ? frame(session) : loginPage(setSession));
  const headings = ['.tabs [aria-current]', 'h1'].map((selector) => root.querySelector(selector)?.textContent);
  const topic = location.hash.split('/')[4];
  document.title = session ? [topic, ...headings, 'Tarn'].filter(Boolean).join(' · ') : 'Log in to Tarn';
  renderDialog();
  sweep();
}

addEventListener('redraw', () => {
  if (!isScheduled) queueMicrotask(render);
  isScheduled = true;
});
addEventListener('popstate', redraw);
addEventListener('loggedout', () => setSession(undefined));

/** @type {{data?: Session, error?: import('./api.js').ApiError}} */
const { data, error } = await call('GET', 'session');
if (error && error.kind !== 'unauthenticated') patch(root, h('main', {}, note('bad', error.message)));
else setSession(data);
