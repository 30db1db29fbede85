// Keeps the responses that the current page uses up to date. A hidden tab sends no requests.

import { call } from './api.js';
import { redraw } from './dom.js';

/** Data is stale when its successor is this late. */
const LATE_MS = 8_000;
/** A failed request is retried at least this often. */
const RETRY_MS = 3_000;

/**
 * @template T
 * @typedef {object} Resource
 * @property {T} [data] The latest successful response, which is kept after an error.
 * @property {import('./api.js').ApiError} [error]
 * @property {boolean} isStale
 */

/**
 * @typedef {object} Schedule
 * @property {string} path
 * @property {string} version
 * @property {number} everyMs
 * @property {number} endedAt When the last request ended.
 * @property {boolean} isOutdated
 * @property {boolean} isLoading
 * @property {boolean} isUsed
 * @typedef {Resource<unknown> & Schedule} Entry
 */

/** @type {Map<string, Entry>} */
const entries = new Map();

/**
 * The data at `path`, for as long as each rendering asks for it. When the query string or the
 * `version` changes, it is loaded at once and the previous data is shown meanwhile.
 * @template T
 * @param {string} path
 * @param {number} everyMs
 * @param {string} [version]
 * @returns {Resource<T>}
 */
export function use(path, everyMs, version = '') {
  const key = path.split('?')[0];
  const entry = entries.get(key) ?? {
    path, version, everyMs, endedAt: 0, isOutdated: true, isLoading: false, isUsed: true, isStale: false,
  };
  entries.set(key, entry);
  entry.isOutdated ||= entry.path !== path || entry.version !== version;
  return /** @type {Resource<T>} */ (Object.assign(entry, { path, version, everyMs, isUsed: true }));
}

/** @param {Entry} entry */
async function load(entry) {
  Object.assign(entry, { isLoading: true, isOutdated: false });
  const { data, error } = await call('GET', entry.path);
  Object.assign(entry, { data: data ?? entry.data, error, isLoading: false, endedAt: Date.now() });
  entry.isStale = Boolean(error);
  redraw();
}

function tick() {
  if (document.hidden) return;
  for (const entry of entries.values()) {
    const age = Date.now() - entry.endedAt;
    const isDue = entry.isOutdated || age >= (entry.error ? Math.min(RETRY_MS, entry.everyMs) : entry.everyMs);
    if (isDue && !entry.isLoading) void load(entry);
    if (entry.data && !entry.isStale && age > entry.everyMs + LATE_MS) {
      entry.isStale = true;
      redraw();
    }
  }
}

/** Call it after each rendering: forgets what was not used, and loads what is due. */
export function sweep() {
  for (const [key, entry] of entries) {
    if (!entry.isUsed) entries.delete(key);
    entry.isUsed = false;
  }
  tick();
}

export function reloadAll() {
  for (const entry of entries.values()) entry.isOutdated = true;
  tick();
}

setInterval(tick, 500);
document.addEventListener('visibilitychange', tick);
