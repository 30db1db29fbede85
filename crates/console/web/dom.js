// Builds and updates elements. Strings only ever become text nodes or attribute values.

const SVG_TAGS = ['svg', 'path', 'rect', 'line'];
const HANDLERS = /** @type {const} */ (['onclick', 'oninput', 'onchange', 'onsubmit']);

/**
 * An absent child leaves a placeholder, so that its siblings keep their positions.
 * @param {Child} child
 * @returns {Node[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child === false || child === null || child === undefined) return [new Comment()];
  return [child instanceof Node ? child : new Text(String(child))];
}

/**
 * @param {string} selector A tag with classes, such as `div.card.wide`.
 * @param {Record<string, string | number | boolean | undefined | ((event: Event) => void)>} attributes
 * @param {Child[]} children
 * @returns {Element}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = SVG_TAGS.includes(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Reflect.set(element, name, value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...nodes(children));
  return element;
}

/**
 * @param {Node} old
 * @param {Node} wanted
 */
function isSame(old, wanted) {
  const key = (/** @type {Node} */ node) => (node instanceof Element ? node.getAttribute('data-key') : null);
  return old.nodeName === wanted.nodeName && key(old) === key(wanted);
}

/**
 * @param {Element} old
 * @param {Element} wanted
 */
function update(old, wanted) {
  for (const name of old.getAttributeNames()) {
    if (name !== 'open' && !wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(wanted, name));
  if (old instanceof HTMLInputElement) old.checked = wanted.hasAttribute('checked');
  patch(old, [...wanted.childNodes]);
}

/**
 * Gives `parent` these children. It changes only what differs, which preserves the focus, typed
 * text, selections and open details. An element whose `data-key` differs is replaced.
 * @param {Element} parent
 * @param {Child} children
 */
export function patch(parent, children) {
  const existing = [...parent.childNodes];
  const all = nodes(children);
  all.forEach((wanted, at) => {
    const old = existing[at];
    if (!old) parent.append(wanted);
    else if (!isSame(old, wanted)) old.replaceWith(wanted);
    else if (old instanceof Element && wanted instanceof Element) update(old, wanted);
    else if (old.nodeValue !== wanted.nodeValue) old.nodeValue = wanted.nodeValue;
  });
  existing.slice(all.length).forEach((old) => old.remove());
}

/** Asks for the page to be rendered from the current state. */
export function redraw() {
  dispatchEvent(new Event('redraw'));
}

/** @param {Event} event */
export function inputOf(event) {
  return /** @type {HTMLInputElement} */ (event.target);
}
