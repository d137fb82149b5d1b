// DOM construction and diffing. A page rebuilds its whole view on every render, and `patch` applies only the
// differences, which preserves focus, selections and click targets. `patch` does not copy event listeners, so
// pages use event delegation.

const SVG = "http://www.w3.org/2000/svg";

/**
 * Creates an HTML element: `h("p.hint", { id: "x" }, "text", otherElement)`. The attributes object is
 * optional. Null, undefined and false attributes and children are skipped, and nested arrays are flattened.
 */
export function h(name, ...content) {
  const [tag, ...classes] = name.split(".");
  return fill(document.createElement(tag), classes, content);
}

/** Creates an SVG element. Takes the same arguments as `h`. */
export function svg(name, ...content) {
  const [tag, ...classes] = name.split(".");
  return fill(document.createElementNS(SVG, tag), classes, content);
}

const isOmitted = (value) => value === null || value === undefined || value === false;
const isAttributes = (value) => Object.getPrototypeOf(value ?? "") === Object.prototype;

function fill(element, classes, content) {
  const [attributes, children] = isAttributes(content[0]) ? [content[0], content.slice(1)] : [{}, content];
  for (const [name, value] of Object.entries(attributes)) {
    if (!isOmitted(value)) element.setAttribute(name, value === true ? "" : value);
  }
  if (classes.length > 0) element.classList.add(...classes);
  element.append(...children.flat(Infinity).filter((child) => !isOmitted(child)));
  return element;
}

/** Updates the children of `parent` to match `content`. Elements with the same `data-key` are reused. */
export function patch(parent, ...content) {
  const next = content.flat(Infinity).filter((child) => !isOmitted(child));
  const nextKeys = new Set(next.map(keyOf));
  const reusable = new Map();
  for (const child of [...parent.childNodes]) {
    const key = keyOf(child);
    if (key === undefined) continue;
    if (nextKeys.has(key)) reusable.set(key, child);
    else child.remove();
  }
  let cursor = parent.firstChild;
  for (const child of next) {
    const key = keyOf(child);
    const same = key === undefined ? isSameKind(cursor, child) && cursor : reusable.get(key);
    if (!same) {
      parent.insertBefore(child, cursor);
      continue;
    }
    if (same === cursor) cursor = cursor.nextSibling;
    else parent.insertBefore(same, cursor);
    patchNode(same, child);
  }
  while (cursor) {
    const rest = cursor.nextSibling;
    cursor.remove();
    cursor = rest;
  }
}

const keyOf = (node) => node.dataset?.key;

function isSameKind(old, next) {
  return old !== null && old.nodeName === next.nodeName && keyOf(old) === undefined;
}

function patchNode(old, next) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patch(old, ...next.childNodes);
  // After user input, the `selected` property no longer follows the attribute.
  if (old.selected !== next.selected) old.selected = next.selected;
}
