// Updates a DOM tree in place, so that focus, selection, scroll position and typed text survive.
//
// Elements are matched by `id`, and otherwise by position. The contents of an element with
// `data-keep`, and of an open dialog, belong to the browser and are left alone.

/**
 * Makes the children of `current` equal to those of `next`. Nodes are moved out of `next`.
 * @param {Element} current
 * @param {ParentNode} next
 * @returns {void}
 */
export function morph(current, next) {
  const wanted = [...next.childNodes];
  const wantedIds = new Set(wanted.map(idOf));
  /** @type {Map<string, ChildNode>} */
  const byId = new Map();
  /** @type {ChildNode[]} */
  const anonymous = [];
  for (const child of [...current.childNodes]) {
    const id = idOf(child);
    if (!id) anonymous.push(child);
    else if (wantedIds.has(id) && !byId.has(id)) byId.set(id, child);
    else child.remove();
  }
  const nodes = wanted.map((node) => {
    const id = idOf(node);
    const position = id ? -1 : anonymous.findIndex((child) => isSameKind(child, node));
    const match = position < 0 ? byId.get(id) : anonymous.splice(position, 1)[0];
    if (!match || !isSameKind(match, node)) return node;
    byId.delete(id);
    update(match, node);
    return match;
  });
  // Removing first keeps the other nodes from being moved, which would reset their state.
  for (const unused of [...anonymous, ...byId.values()]) unused.remove();
  let cursor = current.firstChild;
  for (const node of nodes) {
    if (node === cursor) cursor = cursor.nextSibling;
    else current.insertBefore(node, cursor);
  }
}

/**
 * @param {Node} node
 * @returns {string}
 */
function idOf(node) {
  return node instanceof Element ? (node.getAttribute("id") ?? "") : "";
}

/**
 * A form is reused only for the same action, so that a click never reaches another object.
 * @param {Node} a
 * @param {Node} b
 * @returns {boolean}
 */
function isSameKind(a, b) {
  if (a.nodeName !== b.nodeName) return false;
  if (!(a instanceof Element && b instanceof Element)) return true;
  const isSame = (/** @type {string} */ name) => a.getAttribute(name) === b.getAttribute(name);
  const isSameBlock = a.nodeName !== "DIV" || a.classList[0] === b.classList[0];
  return isSameBlock && ["action", "name", "data-keep", "data-widget"].every(isSame);
}

/**
 * @param {Node} current
 * @param {Node} next
 * @returns {void}
 */
function update(current, next) {
  if (!(current instanceof Element && next instanceof Element)) {
    if (current.nodeValue !== next.nodeValue) current.nodeValue = next.nodeValue;
    return;
  }
  if (current.matches("[data-keep], dialog[open]") || current.isEqualNode(next)) return;
  // The user decides whether a `details` element is open.
  const isOwn = (/** @type {string} */ name) => name === "open" || name === "aria-busy";
  for (const { name } of [...current.attributes]) {
    if (!isOwn(name) && !next.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (!isOwn(name) && current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  morph(current, next);
}
