// What each entry of the browser's history has shown, so that Back and Forward return to it.

/**
 * @typedef {object} Visit
 * @property {(overview: Overview) => Child} [page] It has the search and the selection.
 * @property {() => Element} [dialog] It has what was entered.
 * @property {Visit} [below] The page from which a dialog was opened.
 */

const VISITS_MAX = 50;

/** @type {Map<number, Visit>} */
const visits = new Map();
/** The entries from before a reload have lower IDs. */
let lastId = Date.now();
let current = find();

/** @param {Visit} added */
function remember(added) {
  visits.set(++lastId, added);
  visits.delete(lastId - VISITS_MAX);
  return lastId;
}

/** @returns {Visit} */
function find() {
  if (!visits.has(history.state)) history.replaceState(remember({}), '');
  return /** @type {Visit} */ (visits.get(history.state));
}

export const visit = () => current;

/** A dialog has its own entry, so that Back closes it and leaves the page in place. */
export function enterDialog() {
  if (!current.below) history.pushState(remember({ page: current.page, below: current }), '');
  current = find();
}

/** The next user must not find the forms of this one. */
export function forgetVisits() {
  visits.clear();
  current = find();
}

addEventListener('popstate', () => {
  const left = current;
  current = find();
  // The entry of a closed dialog shows the same as the one below it.
  if (left.below === current && !left.dialog) history.back();
});
