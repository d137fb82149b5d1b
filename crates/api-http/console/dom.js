// Elements, and how the next state of a page gets into the document. A page builds the whole of what it
// shows; `patch` changes only what differs, so that focus, selections and whatever somebody is about to click
// stay. Events are handled where they arrive, in the document, never by single elements.

const SVG = "http://www.w3.org/2000/svg";

/**
 * An HTML element: `h("p.hint", { id: "x" }, "text", otherElement)`. Attributes may be left out; those that
 * are null or false are, and so is such content. Lists of content may be nested.
 */
export function h(name, ...content) {
  const [tag, ...classes] = name.split(".");
  return fill(document.createElement(tag), classes, content);
}

/** The same for drawings. */
export function svg(name, ...content) {
  const [tag, ...classes] = name.split(".");
  return fill(document.createElementNS(SVG, tag), classes, content);
}

const isNothing = (value) => value === null || value === undefined || value === false;
const isAttributes = (value) => Object.getPrototypeOf(value ?? "") === Object.prototype;

function fill(element, classes, content) {
  const [attributes, children] = isAttributes(content[0]) ? [content[0], content.slice(1)] : [{}, content];
  for (const [name, value] of Object.entries(attributes)) {
    if (!isNothing(value)) element.setAttribute(name, value === true ? "" : value);
  }
  if (classes.length > 0) element.classList.add(...classes);
  element.append(...children.flat(Infinity).filter((child) => !isNothing(child)));
  return element;
}

/**
 * Makes the content of an element look like this. Elements with a `data-key` are the same as long as that is.
 */
export function patch(parent, ...content) {
  const next = content.flat(Infinity).filter((child) => !isNothing(child));
  const wanted = new Set(next.map(keyOf));
  const kept = new Map();
  for (const child of [...parent.childNodes]) {
    const key = keyOf(child);
    if (key === undefined) continue;
    if (wanted.has(key)) kept.set(key, child);
    else child.remove();
  }
  let place = parent.firstChild;
  for (const child of next) {
    const key = keyOf(child);
    const same = key === undefined ? isSameKind(place, child) && place : kept.get(key);
    if (!same) {
      parent.insertBefore(child, place);
      continue;
    }
    if (same === place) place = place.nextSibling;
    else parent.insertBefore(same, place);
    patchNode(same, child);
  }
  while (place) {
    const rest = place.nextSibling;
    place.remove();
    place = rest;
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
  // What somebody has chosen once no longer follows the attribute.
  if (old.selected !== next.selected) old.selected = next.selected;
}
