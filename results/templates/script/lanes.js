// The timeline's picture: faults, states of nodes, and a lane of operations for each client.
// States whose colours are dark: what is written on them is light.
const DARK_STATES = new Set(["died", "unresponsive"]);
const FAULT_ROW = 18, LINK_ROW = 11, NODE_ROW = 15, GAP = 8;

// Where everything is from top to bottom, for a record.
function layOutRows(record) {
  const lane = Math.min(26, Math.max(6, Math.floor(460 / record.lanes.length)));
  const faults = GAP;
  const links = faults + record.faultRows * FAULT_ROW + (record.faultRows ? GAP : 0);
  const nodes = links + record.links.length * LINK_ROW + (record.links.length ? GAP : 0);
  const lanes = nodes + record.nodes.length * NODE_ROW + (record.nodes.length ? GAP : 0);
  return { faults, links, nodes, lanes, lane, bottom: lanes + record.lanes.length * lane + 6 };
}

// The name of a group of rows, beside the first of them.
const GROUP = 44;

function nameGroup(g, name, y, colours) {
  g.textAlign = "left";
  g.fillStyle = colours.muted;
  g.fillText(name, 8, y);
}

// The name of one row, as much of it as fits between that of its group and the lanes.
function nameRow(g, name, y, area) {
  const room = area.left - 8 - GROUP;
  let shown = name;
  for (let length = Math.min(name.length, 16) - 1; length > 0 && g.measureText(shown).width > room; length--) {
    // The nodes of a group differ only at the end.
    shown = `${name.slice(0, Math.floor(length / 2))}…${name.slice(-Math.ceil(length / 2))}`;
  }
  g.textAlign = "right";
  g.fillText(shown, area.left - 8, y);
}

// Draws one operation. Its outcome shows in colour and in shape: ok is a full bar, fail a hatched
// half, info a frame.
function drawCall(g, outcome, x, y, width, height, colours) {
  if (outcome === 0) {
    g.fillRect(x, y, width, height);
  } else if (outcome === 1) {
    const top = y + height * 0.4;
    g.fillRect(x, top, width, height * 0.6);
    if (width < 7) return;
    g.save();
    g.beginPath();
    g.rect(x, top, width, height * 0.6);
    g.clip();
    g.strokeStyle = colours.panel;
    g.lineWidth = 1.5;
    g.beginPath();
    for (let at = x - height; at < x + width; at += 5) {
      g.moveTo(at, y + height);
      g.lineTo(at + height, y);
    }
    g.stroke();
    g.restore();
  } else if (width < 5) {
    g.fillRect(x, y, width, height);
  } else {
    g.globalAlpha = 0.18;
    g.fillRect(x, y, width, height);
    g.globalAlpha = 1;
    g.lineWidth = 1.5;
    g.strokeRect(x + 0.75, y + 0.75, width - 1.5, height - 1.5);
  }
}

// Draws the operations of one lane. Narrow ones are drawn by the pixel, each in the worst outcome of
// its operations, so that the cost is bounded by the screen.
function drawLane(g, record, lane, view, area, axis, y, height, colours, names) {
  const { start, end, outcome, matches } = record.calls;
  const paints = [colours.ok, colours.fail, colours.info];
  const pixels = new PixelRow(g, y, height, paints);
  for (let at = firstFrom(lane.reach, view.from); at < lane.ids.length; at++) {
    const id = lane.ids[at];
    if (start[id] > view.to) break;
    if (end[id] < view.from || !matches[id]) continue;
    const kind = outcome[id];
    const from = axis.x(start[id]), width = axis.x(end[id]) - from;
    if (width < 2) {
      if (from >= area.left && from < area.right) pixels.add(Math.floor(from), kind);
      continue;
    }
    pixels.draw();
    const x0 = Math.max(from, area.left), right = Math.min(from + width, area.right);
    if (right <= x0) continue;
    g.fillStyle = g.strokeStyle = paints[kind];
    const gap = right - x0 > 4 ? 0.5 : 0;
    drawCall(g, kind, x0 + gap, y, right - x0 - 2 * gap, height, colours);
    if (right - x0 > 64 && height >= 13) labelCall(g, record, id, x0, y, right - x0, height, colours, names);
  }
  pixels.draw();
}

// Operations of a pixel's width, from left to right: neighbours that look alike are one rectangle.
class PixelRow {
  constructor(g, y, height, paints) {
    Object.assign(this, { g, y, height, paints, from: 0, to: 0, kind: -1, pixel: -1, worst: -1 });
  }

  add(pixel, kind) {
    if (pixel !== this.pixel) {
      this.settle();
      this.pixel = pixel;
      this.worst = kind;
    } else if (kind > this.worst) {
      this.worst = kind;
    }
  }

  // Adds the last pixel to the rectangle, or begins another.
  settle() {
    if (this.pixel < 0) return;
    if (this.worst !== this.kind || this.pixel !== this.to) {
      this.fill();
      this.from = this.pixel;
      this.kind = this.worst;
    }
    this.to = this.pixel + 1;
    this.pixel = -1;
  }

  fill() {
    if (this.kind < 0) return;
    const top = this.kind === 1 ? this.height * 0.4 : 0;
    this.g.fillStyle = this.paints[this.kind];
    this.g.fillRect(this.from, this.y + top, this.to - this.from, this.height - top);
    this.kind = -1;
  }

  draw() {
    this.settle();
    this.fill();
  }
}

// What a call asked and got, and who asked whom if the lane has several processes or nodes.
function labelCall(g, record, id, x, y, width, height, colours, names) {
  const call = describe(record, id);
  const asked = `${names.process ? `${call.process} ` : ""}${names.node ? `${call.node}: ` : ""}${call.asked}`;
  g.save();
  g.beginPath();
  g.rect(x, y, width - 4, height);
  g.clip();
  g.textAlign = "left";
  g.fillStyle = call.outcome === "info" ? colours.ink : colours.panel;
  if (call.outcome === "fail") {
    g.fillStyle = colours.panel;
    g.fillRect(x + 3, y + 1, Math.min(g.measureText(asked).width + 6, width), height - 2);
    g.fillStyle = colours.ink;
  }
  g.fillText(`${asked} ${call.outcome === "fail" ? "" : call.ended}`, x + 6, y + height / 2 + 0.5);
  g.restore();
}

// The processes of a lane that have calls in view, by the names that sentences use. Of more than two,
// the one whose call is part of the current contradiction, or else the first.
function processesOf(record, n, view, current) {
  const { lane, start, end, columns: { process } } = record.calls;
  const inView = [...record.lanes[n].processes].filter(([, { from, to }]) => from <= view.to && to >= view.from)
    .map(([name]) => name);
  if (inView.length < 3) return inView.map((name) => record.texts[name]);
  const guilty = record.anomalies[current]?.ids.find((id) => lane[id] === n && start[id] <= view.to && end[id] >= view.from);
  return [record.texts[guilty === undefined ? inView[0] : process[guilty]], "…"];
}

// The nodes to which the calls in view went. A client may visit another node than its own.
function nodesOf(record, lane, view) {
  const { start, columns: { node } } = record.calls, nodes = new Set();
  const first = firstFrom(lane.reach, view.from);
  for (let at = first; at < lane.ids.length && start[lane.ids[at]] <= view.to && nodes.size < 3; at++) {
    nodes.add(node[lane.ids[at]]);
  }
  return [...nodes].map((name) => record.texts[name]);
}

function drawLanes(g, record, view, area, axis, rows, colours, current) {
  const inset = rows.lane >= 12 ? 3 : 1;
  const every = Math.ceil(13 / rows.lane);
  // The end of a node's name tells it from others of its group.
  const shorten = (name) => name.replace(/^.+(?=.{7}$)/, (start) => start.length > 1 ? "…" : start);
  const nodes = record.lanes.map((lane) => nodesOf(record, lane, view));
  const names = nodes.map((all) => all.length > 1 ? "many" : shorten(all[0] ?? ""));
  const room = Math.max(24, ...[...new Set(names)].map((name) => g.measureText(name).width));
  record.lanes.forEach((lane, n) => {
    const y = rows.lanes + n * rows.lane;
    g.strokeStyle = colours.line;
    g.globalAlpha = 0.6;
    g.beginPath();
    g.moveTo(area.left, y + rows.lane - 0.5);
    g.lineTo(area.right, y + rows.lane - 0.5);
    g.stroke();
    g.globalAlpha = 1;
    const processes = processesOf(record, n, view, current);
    drawLane(g, record, lane, view, area, axis, y + inset, rows.lane - 2 * inset, colours,
      { process: processes.length > 1, node: nodes[n].length > 1 });
    if (n % every) return;
    g.textAlign = "right";
    g.fillStyle = colours.ink;
    g.fillText(processes.join(" "), area.left - 14 - room, y + rows.lane / 2);
    g.fillStyle = colours.muted;
    g.fillText(names[n], area.left - 8, y + rows.lane / 2);
  });
}

function drawFaults(g, record, view, area, axis, rows, colours) {
  for (const fault of record.faults) {
    if (fault.to < view.from || fault.from > view.to) continue;
    const x0 = Math.max(axis.x(fault.from), area.left);
    const x1 = Math.max(Math.min(axis.x(fault.to), area.right), x0 + 2);
    const y = rows.faults + fault.row * FAULT_ROW;
    g.fillStyle = fault.colour;
    g.globalAlpha = fault.bit === false ? 0.35 : 0.9;
    g.fillRect(x0, y, x1 - x0, 4);
    g.globalAlpha = 1;
    if (x1 - x0 < 26) continue;
    g.save();
    g.beginPath();
    g.rect(x0, y, x1 - x0 - 2, FAULT_ROW);
    g.clip();
    g.textAlign = "left";
    g.fillStyle = colours.muted;
    g.fillText(fault.what || fault.name, x0 + 2, y + 11);
    g.restore();
  }
  if (record.faultRows) nameGroup(g, "faults", rows.faults + 8, colours);
}

// Draws the links: a line where messages get through, a gap with a cross where none do, and dots
// where they are delayed or damaged.
function drawLinks(g, record, view, area, axis, rows, colours) {
  if (record.links.length) nameGroup(g, "links", rows.links + LINK_ROW / 2, colours);
  record.links.forEach((link, n) => {
    const y = rows.links + n * LINK_ROW + LINK_ROW / 2;
    g.font = `9.5px ${FONT}`;
    g.fillStyle = colours.muted;
    // Two nodes fit only with the initials of their groups.
    nameRow(g, link.name.replace(/(\S)\S*\./g, "$1.").replace(" – ", "–"), y + 0.5, area);
    g.font = `11px ${FONT}`;
    g.strokeStyle = colours.line;
    g.beginPath();
    g.moveTo(area.left, y);
    g.lineTo(area.right, y);
    g.stroke();
    for (const { fault } of link.stretches) {
      if (fault.to < view.from || fault.from > view.to) continue;
      const x0 = Math.max(axis.x(fault.from), area.left);
      const x1 = Math.max(Math.min(axis.x(fault.to), area.right), x0 + 2);
      drawStretch(g, fault, x0, x1, y, colours);
    }
  });
}

function drawStretch(g, fault, x0, x1, y, colours) {
  g.fillStyle = colours.panel;
  g.fillRect(x0, y - 4, x1 - x0, 8);
  g.strokeStyle = fault.colour;
  g.globalAlpha = fault.bit === false ? 0.4 : 1;
  g.lineWidth = fault.cuts ? 1.5 : 3;
  g.setLineDash(fault.cuts ? [4, 4] : [2, 2]);
  g.beginPath();
  g.moveTo(x0, y);
  g.lineTo(x1, y);
  g.stroke();
  g.setLineDash([]);
  g.lineWidth = 1.5;
  if (fault.cuts && x1 - x0 > 14) {
    const x = (x0 + x1) / 2;
    g.clearRect(x - 6, y - 4, 12, 8);
    g.beginPath();
    for (const [dx, dy] of [[-3, -3], [-3, 3]]) {
      g.moveTo(x + dx, y + dy);
      g.lineTo(x - dx, y - dy);
    }
    g.stroke();
  }
  g.globalAlpha = 1;
  g.lineWidth = 1;
}

function drawNodes(g, record, view, area, axis, rows, colours) {
  if (record.nodes.length) nameGroup(g, "nodes", rows.nodes + (NODE_ROW - 3) / 2, colours);
  record.nodes.forEach((node, n) => {
    const y = rows.nodes + n * NODE_ROW, height = NODE_ROW - 3;
    g.fillStyle = colours.ink;
    nameRow(g, node.name, y + height / 2, area);
    for (const stretch of node.stretches) {
      if (stretch.to < view.from || stretch.from > view.to || stretch.state === "stopped") continue;
      const x0 = Math.max(axis.x(stretch.from), area.left);
      const x1 = Math.max(Math.min(axis.x(stretch.to), area.right), x0 + 1.5);
      if (stretch.state === "ready") {
        g.fillStyle = colours.good;
        g.fillRect(x0, y + height / 2 - 1, x1 - x0, 2);
        continue;
      }
      g.fillStyle = colours[stretch.state] ?? colours.starting;
      g.fillRect(x0, y, x1 - x0, height);
      if (g.measureText(stretch.state).width + 8 > x1 - x0) continue;
      g.textAlign = "left";
      g.fillStyle = DARK_STATES.has(stretch.state) ? colours.panel : "#1c2024";
      g.fillText(stretch.state, x0 + 4, y + height / 2 + 0.5);
    }
    g.fillStyle = colours.accent;
    for (const { time } of node.notes) {
      if (time >= view.from && time <= view.to) g.fillRect(axis.x(time) - 1.5, y, 3, height);
    }
  });
}

// Brackets around the times in which a node led, closed where it began and ended.
function drawLeads(g, record, view, area, axis, rows, colours) {
  record.nodes.forEach((node, n) => {
    const top = rows.nodes + n * NODE_ROW + 0.5, height = NODE_ROW - 4;
    for (const { from, to } of node.leads) {
      if (to < view.from || from > view.to) continue;
      const x0 = Math.max(axis.x(from), area.left), x1 = Math.max(Math.min(axis.x(to), area.right), x0 + 2);
      g.strokeStyle = colours.accent;
      g.lineWidth = 1.5;
      g.strokeRect(x0, top, x1 - x0, height);
      g.lineWidth = 1;
      const width = g.measureText("leader").width;
      const paused = node.stretches.some((s) => s.state !== "ready" && s.from < axis.time(x0 + width + 12) && s.to > axis.time(x0));
      if (paused || x1 - x0 < width + 14) continue;
      g.fillStyle = colours.panel;
      g.fillRect(x0 + 4, top + 1, width + 6, height - 2);
      g.fillStyle = colours.accent;
      g.textAlign = "left";
      g.fillText("leader", x0 + 7, top + height / 2 + 0.5);
    }
  });
}

// Frames around the calls of contradictions.
function drawAnomalies(g, record, view, area, axis, rows, colours, current) {
  record.anomalies.forEach((anomaly, n) => {
    if (anomaly.to < view.from || anomaly.from > view.to) return;
    g.strokeStyle = colours.bad;
    g.lineWidth = n === current ? 2 : 1;
    for (const id of anomaly.ids) frameCall(g, record, id, area, axis, rows);
  });
  g.lineWidth = 1;
}

// What clients were granted in contradictions, for as long as they held it; behind their operations.
function drawHolds(g, record, view, area, axis, rows, colours) {
  for (const { from, to, holds } of record.anomalies) {
    if (to < view.from || from > view.to) continue;
    for (const hold of holds) drawHold(g, record, hold, area, axis, rows, colours);
  }
}

function drawHold(g, record, { id, from, to }, area, axis, rows, colours) {
  const x0 = Math.max(axis.x(from), area.left), x1 = Math.min(axis.x(to), area.right);
  if (x1 < area.left || x0 > area.right) return;
  const y = rows.lanes + record.calls.lane[id] * rows.lane;
  g.fillStyle = colours.bad;
  g.globalAlpha = 0.22;
  g.fillRect(x0, y + 1, Math.max(x1 - x0, 2), rows.lane - 2);
  g.globalAlpha = 1;
  g.fillRect(x0, y + rows.lane - 3, Math.max(x1 - x0, 2), 2);
}

function frameCall(g, record, id, area, axis, rows) {
  const x0 = Math.max(axis.x(record.calls.start[id]) - 1, area.left - 1);
  const x1 = Math.min(axis.x(record.calls.end[id]) + 1, area.right + 1);
  if (x1 < area.left || x0 > area.right) return;
  const y = rows.lanes + record.calls.lane[id] * rows.lane;
  g.strokeRect(x0, y + 1, Math.max(x1 - x0, 3), rows.lane - 2);
}
