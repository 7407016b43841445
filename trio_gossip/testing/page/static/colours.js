// Colours for canvases, read from the style sheet and reloaded when the colour scheme changes.

const colours = {};

function readColours() {
  const style = getComputedStyle(document.documentElement);
  const names = [...KINDS, ...STATES.slice(1), "down", "card", "ink", "muted", "line", "absent"];
  for (const name of [...names, "accent"]) {
    colours[name] = style.getPropertyValue(`--${name}`).trim();
  }
}

/** Resize a canvas to its size on screen, clear it, and scale it to CSS pixels. */
function freshCanvas(canvas) {
  const ratio = window.devicePixelRatio || 1;
  const { clientWidth: width, clientHeight: height } = canvas;
  const size = [Math.round(width * ratio), Math.round(height * ratio)];
  if (canvas.width !== size[0] || canvas.height !== size[1]) [canvas.width, canvas.height] = size;
  const context = canvas.getContext("2d");
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  context.clearRect(0, 0, width, height);
  return { context, width, height };
}
