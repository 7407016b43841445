// How every card is drawn: in batches, with bounded lists, and without disturbing its reader.

const BATCH_MS = 250;
const ROWS_SHOWN = 100;

const waiting = new Set();

/**
 * Run an action once for a batch of events: thousands of keys may arrive together.
 * This needs a timer, because a microtask would run after each event of the stream.
 */
function later(action) {
  if (!waiting.size) setTimeout(runBatch, BATCH_MS);
  waiting.add(action);
}

function runBatch() {
  const actions = [...waiting];
  waiting.clear();
  for (const action of actions) action();
}

// -- long lists -------------------------------------------------------------------------

/**
 * Return the first ROWS_SHOWN items, and say in the element `noteId` what is left out.
 * `total` also counts items that were cut off earlier, and `filtered` those that a search hides.
 */
function bounded(items, noteId, { total = items.length, advice = "", filtered = 0, noun = "" } = {}) {
  const shown = items.slice(0, ROWS_SHOWN);
  const notes = [];
  if (total > shown.length) {
    notes.push(`and ${(total - shown.length).toLocaleString("en")} more`);
    if (advice) notes.push(advice);
  }
  if (filtered) notes.push(`the search above hides ${counted(filtered, noun)}`);
  setText(noteId, notes.join("; "));
  return shown;
}

// -- updates in place -------------------------------------------------------------------

/** Name what an element shows, so that `fill` recognises it at another position. */
function keyed(made, ...key) {
  made.dataset.key = JSON.stringify(key);
  return made;
}

const identityOf = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;
const setText = (id, text) => fill(find(id), text ? [new Text(text)] : []);

/**
 * Make the children of `parent` equal to the new nodes `wanted`, by changing only what differs.
 * Replacing them would drop the focus and the selection.
 *
 * Nodes with the same identity are paired in order. A node that stays keeps its old listeners,
 * so those may depend only on its key.
 */
function fill(parent, wanted) {
  const unused = new Map(); // identity -> nodes
  for (const node of parent.childNodes) {
    const identity = identityOf(node);
    if (!unused.has(identity)) unused.set(identity, []);
    unused.get(identity).push(node);
  }
  const children = wanted.map((model) => {
    const node = unused.get(identityOf(model))?.shift();
    if (!node) return model;
    updateNode(node, model);
    return node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  arrange(parent, children);
}

function updateNode(node, model) {
  if (node.isEqualNode(model)) return;
  if (node instanceof Text) {
    updateText(node, model.data);
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!model.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  fill(node, [...model.childNodes]);
}

/** Replace only the part that differs, so that an error stays selected while its age advances. */
function updateText(node, text) {
  const old = node.data;
  const shorter = Math.min(old.length, text.length);
  let head = 0;
  while (head < shorter && old[head] === text[head]) head += 1;
  let tail = 0;
  while (head + tail < shorter && old.at(-1 - tail) === text.at(-1 - tail)) tail += 1;
  node.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail));
}

/** Put the children in order, and insert the new ones. */
function arrange(parent, children) {
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) {
      next = child.nextSibling;
    } else if (child.isConnected && isInUse(child)) {
      // Moving a node also drops its focus and selection, so move those in its way behind it.
      while (child.previousSibling !== next) child.after(child.previousSibling);
      child.after(next);
    } else {
      parent.insertBefore(child, next);
    }
  }
}

function isInUse(node) {
  const selection = getSelection();
  const isSelected = selection.rangeCount > 0 && selection.getRangeAt(0).intersectsNode(node);
  return isSelected || node.contains(document.activeElement);
}
