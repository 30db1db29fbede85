// Numbers and times as text. An unknown value is never shown as 0. Times are UTC, as in the tools.

const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });
export const UNKNOWN = '–';

/** @param {number | null} value */
export const number = (value) => (value === null ? UNKNOWN : WHOLE.format(value));

/** @param {number} bound A lower bound. */
export const atLeast = (bound) => (bound > 0 ? `≥ ${number(bound)}` : 'Unknown');

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/**
 * @param {number} value
 * @param {string} noun
 */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number | null} value */
export function bytes(value) {
  if (value === null) return UNKNOWN;
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${Number((value / 1000 ** power).toPrecision(3))} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

/** @param {number | null} ms */
export function duration(ms) {
  if (ms === null) return UNKNOWN;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const [size, unit] = ms < 120e3 ? [1e3, 's'] : ms < 7200e3 ? [60e3, 'min'] : ms < 172800e3 ? [3600e3, 'h'] : [86400e3, 'days'];
  return `${Number((ms / size).toFixed(ms < 10 * size ? 1 : 0))} ${unit}`;
}

/** @param {number} ms */
export function dateTime(ms) {
  // Timestamps of records can be outside the range of a Date.
  return new Date(ms).toJSON()?.replace('T', ' ').replace(/\.\d+Z/, ' UTC') ?? UNKNOWN;
}

/**
 * Without the date if that is today.
 * @param {number} ms
 */
export function time(ms) {
  return dateTime(ms).replace(dateTime(Date.now()).slice(0, 11), '');
}

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @type {Record<string, string>} What the dialogs have in place of these options. */
const CONTROLS = {
  '--abort-transactions': 'the option "Abort transactions"',
  '--accept-removal': 'the option "Accept removal"',
  '--accept-repeats': 'the option "Accept repeats"',
  '--dry-run': 'a preview',
  '--fence': 'the option "Fence the source"',
  '--fence=false': 'the options without "Fence the source"',
  '--force': 'the option "Force"',
  '--keep-offsets': 'the option "Keep offsets"',
  '--no-fence': 'the options without "Fence the source"',
  '--prefix': 'prefix',
  '--reconcile-tables': "keeping Tarn's tables",
  '--since': 'a start time',
};

/**
 * A message that the command line shares, with the controls of the dialogs in place of its options.
 * The commands in it stay as they are.
 * @param {string} text
 */
export function worded(text) {
  const reword = (/** @type {string} */ match, /** @type {number} */ at, /** @type {string} */ whole) => {
    const control = CONTROLS[match];
    return control && /(^|[.:] |\n *)$/.test(whole.slice(0, at)) ? capitalized(control) : control ?? match;
  };
  return text.replace(/\s*--full shows the whole plan\./, '')
    .replace(/tarn mirror (\w+) --dry-run shows/g, 'the $1 preview shows')
    .replace(/(^|\. )the (?=\w+ preview shows)/g, '$1The ')
    .replace(/\btarn [a-z].*?(?=[.,;] |$)|(?<!\S)--[a-z-]+(?:=false)?/gm, reword);
}
