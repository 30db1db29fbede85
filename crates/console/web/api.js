// Calls of the JSON API.

/** The server responds within 50 s. */
const TIMEOUT_MS = 55_000;

export class ApiError extends Error {
  /**
   * @param {string} kind
   * @param {string} message
   * @param {Choice[]} choices
   */
  constructor(kind, message, choices = []) {
    super(message);
    this.kind = kind;
    this.choices = choices;
  }
}

/**
 * @template T
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<{data: T, error?: undefined} | {data?: undefined, error: ApiError}>}
 */
export async function call(method, path, body) {
  try {
    const response = await fetch(`api/v1/${path}`, {
      method,
      headers: body && { 'Content-Type': 'application/json' },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const json = await response.json();
    if (response.ok) return { data: json };
    if (response.status === 401 && path !== 'session') dispatchEvent(new Event('loggedout'));
    return { error: new ApiError(json.error.kind, json.error.message, json.error.choices) };
  } catch {
    return { error: new ApiError('unreachable', 'This node does not respond. Try the console of another node.') };
  }
}

/**
 * The path of a mirror, or of something in it, both in the API and in the location's fragment.
 * @param {string[]} parts
 */
export function mirrorPath(...parts) {
  return ['mirrors', ...parts].map(encodeURIComponent).join('/');
}
