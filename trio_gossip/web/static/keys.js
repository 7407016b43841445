// The keys of shared state, and those of the chosen member.

const REPLAY_PAUSE_MS = 1000;
const FOLDED_START = /^.{0,200}/su; // laying out a hundred long values would stall the page
const FOLDED_LINES = 6;
const CONTROL_CHARACTERS = /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)/g; // all but tabs and line breaks

const keys = new Map(); // plane, owner and key -> its last event
const unconfirmed = new Set(); // those of `keys` that only an earlier stream has sent
const unfolded = new Set(); // those of `keys` whose long value the reader has opened

const idOf = ({ plane, owner, key }) => JSON.stringify([plane, plane === "state" ? owner : "", key]);

function dropKey(id) {
  keys.delete(id);
  unfolded.delete(id);
}

function handleKey(event) {
  const id = idOf(event);
  if (unconfirmed.delete(id)) later(showReplay);
  if (event.value === null) dropKey(id);
  else keys.set(id, event);
  if (event.plane === "shared") later(showSharedKeys);
  else if (event.owner === view.chosen) later(showOwnKeys);
}

/**
 * Prepare for a new stream, which begins by replaying all keys. The old ones stay meanwhile:
 * behind a load balancer the stream is reopened often, and the card would go blank each time.
 */
function expectReplay() {
  for (const id of keys.keys()) unconfirmed.add(id);
  showReplay();
  watchReplay();
}

/** Dim the keys while some of them may be outdated. */
function showReplay() {
  document.body.classList.toggle("replaying", unconfirmed.size > 0);
}

/** Drop the keys that were deleted between two streams. Only a pause marks the replay's end. */
function watchReplay() {
  const before = unconfirmed.size;
  clearTimeout(view.replay);
  view.replay = setTimeout(() => {
    if (unconfirmed.size < before) {
      watchReplay();
      return;
    }
    for (const id of unconfirmed) dropKey(id);
    unconfirmed.clear();
    later(showReplay);
    later(showSharedKeys);
    later(showOwnKeys);
  }, REPLAY_PAUSE_MS);
}

function showSharedKeys() {
  const items = [...keys.values()].filter(({ plane }) => plane === "shared");
  find("shared").hidden = !items.length && !view.keysMissing;
  find("keys").hidden = !items.length;
  fillKeys("keys", items);
}

function showOwnKeys() {
  fillKeys("own", [...keys.values()].filter(({ plane, owner }) => plane === "state" && owner === view.chosen));
}

/** Fill the list `id` with the items that its search box selects. */
function fillKeys(id, items) {
  const typed = find(`search-${id}`).value;
  const wanted = typed.trim().toLowerCase();
  const found = items.filter(({ key }) => key.toLowerCase().includes(wanted));
  // An exact match comes first, or a key that is a part of many others could never be seen.
  const exact = found.filter(({ key }) => key === typed);
  const others = firstByKey(found.filter(({ key }) => key !== typed));
  const shown = bounded([...exact, ...others], `more-${id}`, {
    total: found.length,
    advice: "search for a key",
    filtered: items.length - found.length,
    noun: "key",
  });
  const pairs = shown.flatMap((item) => [keyed(element("dt", item.key), item.key), makeValue(item)]);
  fill(find(id), items.length ? pairs : [element("dd", "none", "none")]);
}

/** Build a value's cell. Only its `code` is the user's text, so no value can pass for a mark. */
function makeValue(item) {
  const id = idOf(item);
  const cell = keyed(element("dd"), id);
  const kind = kindOf(item);
  if (kind) cell.append(element("i", kind));
  const start = item.value.match(FOLDED_START)[0].split("\n", FOLDED_LINES).join("\n");
  const isLong = start.length < item.value.length;
  const isFolded = isLong && !unfolded.has(id);
  if (isLong) cell.append(makeFoldButton(id, isFolded));
  const text = isFolded ? start.replace(/\r$/, "") : item.value; // the fold may be within a line break
  if (text) cell.append(element("code", text.replace(CONTROL_CHARACTERS, escaped), isFolded ? "folded" : ""));
  return cell;
}

/** Return the mark of a value that is not plain text. */
function kindOf({ value, value_base64: base64, has_attachments: hasAttachments }) {
  if (!value) return "empty";
  if (hasAttachments) return "with binary data";
  return base64 || value.search(CONTROL_CHARACTERS) >= 0 ? "binary" : null;
}

/** Write a character as the member writes a byte that is not UTF-8. */
const escaped = (character) => `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;

function makeFoldButton(id, isFolded) {
  const button = element("button", isFolded ? "Show all" : "Show less");
  button.setAttribute("aria-expanded", !isFolded);
  button.addEventListener("click", () => {
    if (unfolded.has(id)) unfolded.delete(id);
    else unfolded.add(id);
    showSharedKeys();
    showOwnKeys();
  });
  return button;
}

/** Return the ROWS_SHOWN items with the lowest keys, in order, without the cost of sorting all. */
function firstByKey(items) {
  const first = [];
  for (const item of items) {
    const position = first.findLastIndex(({ key }) => key < item.key) + 1;
    if (position < ROWS_SHOWN) first.splice(position, 0, item);
    if (first.length > ROWS_SHOWN) first.pop();
  }
  return first;
}
