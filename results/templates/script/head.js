// What stays in sight above the lanes: the time axis, and numbered flags over the contradictions.
const AXIS_ROW = 24, FLAG_ROW = 18, FLAG = 15;

function headHeight(record) {
  return AXIS_ROW + (record.anomalies.length ? FLAG_ROW : 0);
}

// Draws the head of the lanes. Returns its flags.
function drawHead(area, record, view, axis, colours) {
  const { g } = area;
  drawTicks(g, view, { ...area, top: AXIS_ROW - 4, bottom: area.height }, axis, colours, 11);
  const bars = barsOf(record, view, area, axis);
  const flags = placeFlags(bars, area, (name) => Math.max(g.measureText(name).width + 9, FLAG));
  g.textAlign = "center";
  for (const { x0, x1 } of bars) {
    g.fillStyle = colours.bad;
    g.fillRect(x0, AXIS_ROW + FLAG - 1, Math.max(x1 - x0, 2), 2);
  }
  for (const { x, width, name } of flags) {
    g.fillStyle = colours.bad;
    g.beginPath();
    g.roundRect(x - width / 2, AXIS_ROW - 3, width, FLAG, FLAG / 2);
    g.fill();
    g.fillStyle = colours.panel;
    g.fillText(name, x, AXIS_ROW + 5);
  }
  return flags;
}

// The contradictions in view, from left to right by their ends.
function barsOf({ anomalies }, view, area, axis) {
  return anomalies
    .map(({ from, to }, n) => ({ numbers: [n + 1], from, to }))
    .filter(({ from, to }) => to >= view.from && from <= view.to)
    .map((bar) => ({ ...bar, x0: Math.max(axis.x(bar.from), area.left), x1: Math.min(axis.x(bar.to), area.right) }))
    .sort((a, b) => a.x1 - b.x1);
}

// A flag at the end of each bar, where the anomaly showed. Bars whose flags would touch share one.
function placeFlags(bars, area, widthOf) {
  const flags = [];
  for (const bar of bars) {
    let flag = flagOver(bar, area, widthOf);
    while (flags.length && flags.at(-1).x + flags.at(-1).width / 2 + 2 > flag.x - flag.width / 2) {
      const before = flags.pop();
      flag = flagOver({
        numbers: [...before.numbers, ...flag.numbers].sort((a, b) => a - b),
        x1: Math.max(before.x1, flag.x1),
      }, area, widthOf);
    }
    flags.push(flag);
  }
  return flags;
}

function flagOver(bar, area, widthOf) {
  const name = nameNumbers(bar.numbers), width = widthOf(name);
  const x = Math.min(Math.max(bar.x1, area.left + width / 2), area.right - width / 2);
  return { ...bar, name, width, x };
}

// Ascending numbers as ranges: `3–7, 9`; two ranges at most.
function nameNumbers(numbers) {
  const ranges = [];
  for (const n of numbers) {
    const last = ranges.at(-1);
    if (last && last[1] === n - 1) last[1] = n; else ranges.push([n, n]);
  }
  const names = ranges.map(([from, to]) => (from === to ? `${from}` : `${from}–${to}`));
  return names.length > 2 ? `${names[0]}, ${names[1]}, …` : names.join(", ");
}
