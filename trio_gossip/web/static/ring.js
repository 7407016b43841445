// The members, drawn as a ring.

const LABELS_MAX = 40; // a ring with more members has no names
const LEVEL_LABELS_MAX = 8; // with more members, names point outwards so that they do not overlap
const LABEL_FONT = "11px system-ui, sans-serif";
const LABEL_LINE = 13; // line height in pixels
const LABEL_GAP = 16; // pixels from the centre of a dot to its name
const FLASH_MS = 1500;

function draw() {
  if (view.drawing) return;
  view.drawing = true;
  requestAnimationFrame(() => {
    view.drawing = false;
    drawNow();
  });
}

function drawNow() {
  const canvas = find("ring");
  const ratio = window.devicePixelRatio || 1;
  const { clientWidth: width, clientHeight: height } = canvas;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  const context = canvas.getContext("2d");
  context.scale(ratio, ratio);
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue(`--${name}`).trim();
  const sorted = [...members.keys()].filter((name) => members.get(name).state !== "left").sort();
  const named = sorted.length <= LABELS_MAX ? sorted : [];
  const { labels, radius } = fitLabels(context, named, Math.min(width, height));
  const dot = Math.max(1.6, Math.min(11, (2.2 * radius) / Math.max(sorted.length, 1)));
  const now = performance.now();
  let moving = false;
  view.places = sorted.map((name, at) => {
    const angle = (2 * Math.PI * at) / sorted.length - Math.PI / 2;
    const x = width / 2 + radius * Math.cos(angle);
    const y = height / 2 + radius * Math.sin(angle);
    const age = (now - lastEventAt(name)) / FLASH_MS;
    context.fillStyle = colour(members.get(name).state);
    if (age < 1) {
      moving = true;
      context.globalAlpha = 0.45 * (1 - age);
      circle(context, x, y, dot + 26 * age);
      context.globalAlpha = 1;
    }
    circle(context, x, y, name === view.chosen ? dot + 3 : dot);
    if (labels.size) label(context, name, labels.get(name), angle, x, y, labels.size <= LEVEL_LABELS_MAX, colour);
    return { name, x, y };
  });
  if (moving) draw();
}

function circle(context, x, y, radius) {
  context.beginPath();
  context.arc(x, y, radius, 0, 2 * Math.PI);
  context.fill();
}

/** Return the ring's radius and the lines of each name. Abbreviate only if wrapping is not enough. */
function fitLabels(context, names, size) {
  context.font = `600 ${LABEL_FONT}`;
  const widthOf = (text) => context.measureText(text).width;
  const room = Math.min(Math.max(0, ...names.map(widthOf)), 0.27 * size - LABEL_GAP);
  // The top and bottom names need the height of a line, however narrow they are.
  const radius = size / 2 - LABEL_GAP - Math.max(room, LABEL_LINE);
  const linesMax = Math.max(1, Math.min(4, (2 * Math.PI * (radius + LABEL_GAP)) / names.length / LABEL_LINE));
  const fits = (text) => widthOf(text) <= room;
  for (let letters = 64; ; letters = Math.floor(letters * 0.85)) {
    const labels = [...shortened(names, letters, 0)].map(([name, text]) => [name, wrapped(text, fits)]);
    if (letters < 8 || labels.every(([, lines]) => lines.length <= linesMax)) return { labels: new Map(labels), radius };
  }
}

/** Break a name into lines after its separators, or anywhere in a part that is wider than a line. */
function wrapped(name, fits) {
  const lines = [""];
  for (const part of name.match(/[^-._]*[-._]?/g).flatMap((each) => (fits(each) ? [each] : [...each]))) {
    lines.push(fits(lines.at(-1) + part) ? lines.pop() + part : part);
  }
  return lines;
}

function label(context, name, lines, angle, x, y, isLevel, colour) {
  const [across, down] = [Math.cos(angle), Math.sin(angle)];
  const isCentred = isLevel && Math.abs(across) < 0.2;
  const side = across < 0 ? -1 : 1;
  context.save();
  context.fillStyle = colour(name === view.local ? "ink" : "muted");
  context.font = `${name === view.local ? 600 : 400} ${LABEL_FONT}`;
  context.textAlign = isCentred ? "center" : side > 0 ? "left" : "right";
  context.textBaseline = "middle";
  context.translate(x, y);
  if (!isLevel) context.rotate(side > 0 ? angle : angle + Math.PI);
  if (isCentred) context.translate(0, down * (LABEL_GAP + (lines.length * LABEL_LINE) / 2));
  else context.translate(side * LABEL_GAP, 0);
  lines.forEach((line, at) => context.fillText(line, 0, (at - (lines.length - 1) / 2) * LABEL_LINE));
  context.restore();
}
