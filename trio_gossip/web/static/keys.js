// The keys of shared state, and those of the chosen member.

const REPLAY_PAUSE_MS = 1000;

const keys = new Map(); // plane, owner and key -> its last event
const unconfirmed = new Set(); // those of `keys` that only an earlier stream has sent

function handleKey(event) {
  const id = JSON.stringify([event.plane, event.plane === "state" ? event.owner : "", event.key]);
  unconfirmed.delete(id);
  if (event.value === null) keys.delete(id);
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
  watchReplay();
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
    for (const id of unconfirmed) keys.delete(id);
    unconfirmed.clear();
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
  const pairs = shown.flatMap(({ key, value }) => [keyed(element("dt", key), key), keyed(element("dd", value), key)]);
  fill(find(id), items.length ? pairs : [element("dd", "none", "none")]);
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
