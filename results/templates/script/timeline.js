// The timeline: its drawings and its navigation.
class Timeline {
  constructor(record, view, canvas, overview) {
    Object.assign(this, { record, view, canvas, overview });
    this.rows = layOutRows(record);
    // The time axis has a canvas of its own, which stays in sight above the lanes.
    this.head = element("canvas", { id: "axis", "aria-hidden": "true" });
    overview.after(this.head);
    this.flags = [];
    // The heights must be known before anything is drawn, to find what is on the screen.
    this.head.style.height = `${headHeight(record)}px`;
    canvas.style.height = `${this.rows.bottom}px`;
    overview.style.height = "30px";
    this.current = -1;
    this.hasStepped = false;
    this.selected = null;
    this.filter = "";
    // How many operations of the run match the filter, and how many there are.
    this.found = null;
    this.total = record.calls.count;
    this.picked = () => {};
    this.pointed = () => {};
    this.told = () => {};
    view.drawings.push(() => this.draw(), () => this.drawOverview());
    this.listen(this.canvas);
    this.listen(this.head);
    this.listenOverview();
  }

  // From time to pixels and back. Computed at each use, since pointers move before the first drawing.
  get axis() {
    return axis(this.view, { left: GUTTER, right: this.canvas.clientWidth - MARGIN });
  }

  get whole() {
    return axis({ from: 0, to: this.record.end }, { left: GUTTER, right: this.overview.clientWidth - MARGIN });
  }

  draw() {
    const { record, view, rows } = this;
    this.told();
    if (!isSeen(this.canvas)) return;
    const colours = theme();
    const area = { ...prepare(this.canvas, rows.bottom), top: 0, bottom: rows.bottom };
    const { g } = area;
    const scale = this.axis;
    this.flags = drawHead(prepare(this.head, headHeight(record)), record, view, scale, colours);
    drawTicks(g, view, area, scale, colours);
    drawBands(g, view, area, scale, record.faults);
    drawStalls(g, view, area, scale, record.stalls, colours);
    drawFaults(g, record, view, area, scale, rows, colours);
    drawLinks(g, record, view, area, scale, rows, colours);
    drawNodes(g, record, view, area, scale, rows, colours);
    drawLeads(g, record, view, area, scale, rows, colours);
    drawHolds(g, record, view, area, scale, rows, colours);
    drawLanes(g, record, view, area, scale, rows, colours, this.current);
    drawAnomalies(g, record, view, area, scale, rows, colours, this.current);
    if (this.selected !== null) {
      g.strokeStyle = colours.ink;
      g.lineWidth = 2;
      frameCall(g, record, this.selected, area, scale, rows);
      g.lineWidth = 1;
    }
    drawCursor(g, view, area, scale, colours);
    if (this.range) {
      const [x0, x1] = this.range;
      g.globalAlpha = 0.15;
      g.fillStyle = colours.accent;
      g.fillRect(Math.min(x0, x1), area.top, Math.abs(x1 - x0), area.bottom - area.top);
      g.globalAlpha = 1;
    }
  }

  // The whole run in a strip: faults, contradictions, and the visible range.
  drawOverview() {
    const { record, view } = this;
    if (!isSeen(this.overview)) return;
    const colours = theme();
    const area = { ...prepare(this.overview, 30), top: 0, bottom: 30 };
    const { g } = area;
    const whole = this.whole;
    g.fillStyle = colours.sunk;
    g.fillRect(0, 0, area.width, 30);
    this.drawDensity(area, whole, colours);
    for (const fault of record.faults) {
      g.fillStyle = fault.colour;
      g.globalAlpha = 0.7;
      g.fillRect(whole.x(fault.from), 5 + fault.row * 4, Math.max(whole.x(fault.to) - whole.x(fault.from), 1), 3);
    }
    g.globalAlpha = 1;
    g.fillStyle = colours.bad;
    for (const { from, to } of record.anomalies) {
      g.fillRect(whole.x(from) - 1, 3, Math.max(whole.x(to) - whole.x(from), 2.5), 24);
    }
    const [x0, x1] = [whole.x(view.from), whole.x(view.to)];
    g.fillStyle = colours.accent;
    g.globalAlpha = 0.12;
    g.fillRect(x0, 0, x1 - x0, 30);
    g.globalAlpha = 1;
    g.strokeStyle = colours.accent;
    g.strokeRect(x0 + 0.5, 0.5, Math.max(x1 - x0 - 1, 2), 29);
    g.strokeStyle = colours.line;
    g.beginPath();
    g.moveTo(0, 29.5);
    g.lineTo(area.width, 29.5);
    g.stroke();
    nameGroup(g, "whole run", 15, colours);
  }

  // The rate of all operations, including those that are not embedded.
  drawDensity({ g }, whole, colours) {
    const { series } = this.record, all = series.kinds.all;
    if (!all) return;
    const totals = all.ok.map((n, i) => n + all.fail[i] + all.info[i]);
    const tallest = Math.max(...totals, 1);
    g.fillStyle = colours.muted;
    g.globalAlpha = 0.22;
    totals.forEach((total, n) => {
      const x0 = whole.x(n * series.width), x1 = whole.x(Math.min((n + 1) * series.width, this.record.end));
      const height = total / tallest * 24;
      if (x1 > x0) g.fillRect(x0, 29 - height, x1 - x0, height);
    });
    g.globalAlpha = 1;
  }

  // The call under a point, the narrowest if there are several; null if there is none.
  callAt(x, y) {
    const { record, rows, axis } = this;
    const lane = record.lanes[Math.floor((y - rows.lanes) / rows.lane)];
    if (!lane || y < rows.lanes || x < GUTTER) return null;
    const { start, end, matches } = record.calls;
    const near = 4 / axis.scale, time = axis.time(x);
    let best = null, least = Infinity;
    for (let at = firstFrom(lane.reach, time - near); at < lane.ids.length; at++) {
      const id = lane.ids[at];
      if (start[id] > time + near) break;
      if (!matches[id] || end[id] < time - near) continue;
      const outside = Math.max(start[id] - time, time - end[id], 0);
      const cost = outside * 1000 + (end[id] - start[id]);
      if (cost < least) [best, least] = [id, cost];
    }
    return best;
  }

  // The text for a point without a call: a state or a fault.
  noteAt(x, y) {
    const { record, rows, axis } = this;
    const time = axis.time(x);
    if (x < GUTTER) return null;
    if (y < 0) return this.noteOf(this.flagAt(x));
    if (y >= rows.nodes && y < rows.lanes) {
      const node = record.nodes[Math.floor((y - rows.nodes) / NODE_ROW)];
      const note = node?.notes.find((told) => Math.abs(axis.x(told.time) - x) <= 3);
      if (note) return [`${node.name} says at ${showTime(note.time)}`, note.text];
      const stretch = node?.stretches.find((s) => s.from <= time && time < s.to);
      const leads = node?.leads.some((led) => led.from <= time && time < led.to) ? ", leads" : "";
      return stretch ? [`${node.name} ${stretch.state}${leads}`, `${stretch.detail} from ${showTime(stretch.from)}`] : null;
    }
    if (y >= rows.links && y < rows.nodes) {
      const link = record.links[Math.floor((y - rows.links) / LINK_ROW)];
      const found = link?.stretches.find(({ fault }) => fault.from <= time && time <= fault.to);
      if (!found) return link ? [link.name, "no fault here"] : null;
      const ways = found.ways.slice(0, 6).join(", ") + (found.ways.length > 6 ? ", …" : "");
      return [`${ways}: ${found.fault.cuts ? "cut" : found.fault.name}`, found.fault.what];
    }
    const fault = this.faultAt(x, y);
    return fault && [fault.what || fault.name, `${showTime(fault.from)} to ${showTime(fault.to)}, ${fault.effect}`];
  }

  faultAt(x, y) {
    const { record, rows, axis } = this;
    if (x < GUTTER || y < rows.faults || y >= rows.links) return null;
    const row = Math.floor((y - rows.faults) / FAULT_ROW), time = axis.time(x), near = 3 / axis.scale;
    return record.faults.find((f) => f.row === row && f.from - near <= time && time <= f.to + near) ?? null;
  }

  // The text for a time in which the machine stood still.
  stallAt(x) {
    const time = this.axis.time(x);
    const stall = x < GUTTER ? null : this.record.stalls.find(({ from, to }) => from <= time && time <= to);
    return stall ? ["machine stalled", `the ${stall.what} for ${showDuration(stall.to - stall.from)}`] : null;
  }

  flagAt(x) {
    return this.flags.find((flag) => Math.abs(flag.x - x) <= flag.width / 2) ?? null;
  }

  noteOf(flag) {
    if (!flag) return null;
    const told = flag.numbers.slice(0, 4).map((n) => `${n}: ${this.record.anomalies[n - 1].sentence}`);
    const more = flag.numbers.length - told.length;
    const title = flag.numbers.length === 1 ? "Anomaly" : `${flag.numbers.length} anomalies`;
    return [title, ...told, ...(more ? [`and ${more} more`] : [])];
  }

  // Shows the contradiction of a flag; those that share one in turn.
  showFlag({ numbers }) {
    const next = numbers.find((n) => n - 1 > this.current) ?? numbers[0];
    this.goTo(next - 1);
  }

  setFilter(filter) {
    this.filter = filter;
    this.found = filterCalls(this.record, filter);
    this.view.redraw();
  }

  // The call with all its texts, as a record and its place in there.
  async fetchDetails(id) {
    return [this.record, id];
  }

  select(id) {
    this.selected = id;
    this.picked(id);
    this.view.redraw();
  }

  // Selects the call that the event of that index invoked, and moves the view there unless it is to
  // stay. Returns whether there is such a call.
  async open(index, keepsView) {
    const { calls } = this.record;
    const id = firstFrom(calls.index, index);
    if (calls.index[id] !== index) return false;
    if (!keepsView) this.showCall(calls.start[id], calls.end[id]);
    this.select(id);
    return true;
  }

  showCall(start, end) {
    const room = Math.max((end - start) * 1.5, 1e6);
    this.view.show(start - room, Math.min(end, start + 1e9) + room);
  }

  // Picks the next call of the same lane, or the first in view.
  stepCall(by) {
    const { record, view } = this, { calls } = record;
    if (this.selected === null) {
      let id = firstFrom(calls.start, view.from);
      while (id < calls.count && !calls.matches[id]) id++;
      if (id < calls.count) this.select(id);
      return;
    }
    const { ids } = record.lanes[calls.lane[this.selected]];
    let at = firstFrom(ids, this.selected) + by;
    while (ids[at] !== undefined && !calls.matches[ids[at]]) at += by;
    if (ids[at] !== undefined) this.reveal(ids[at]);
  }

  // Picks the nearest call in the next lane that has any, or in the first.
  stepLane(by) {
    const { record: { calls, lanes }, selected, view } = this;
    const time = selected === null ? (view.from + view.to) / 2 : calls.start[selected];
    const distance = (id) => Math.abs(calls.start[id] - time);
    const first = by > 0 ? 0 : lanes.length - 1;
    for (let n = selected === null ? first : calls.lane[selected] + by; lanes[n]; n += by) {
      const ids = lanes[n].ids.filter((id) => calls.matches[id]);
      if (ids.length) return this.reveal(ids.reduce((best, id) => (distance(id) < distance(best) ? id : best)));
    }
  }

  reveal(id) {
    const { view } = this, start = this.record.calls.start[id];
    this.select(id);
    if (start < view.from || start > view.to) view.centre(start);
  }

  // Shows a contradiction with some time before and after.
  goTo(n) {
    const anomaly = this.record.anomalies[n];
    if (!anomaly) return;
    this.current = n;
    const [from, to] = this.extent(anomaly);
    const room = Math.max((to - from) * 0.35, 3e6);
    this.view.show(from - room, to + room);
  }

  // From the first to the last event of a contradiction.
  extent(anomaly) {
    const { start, end } = this.record.calls;
    let { from, to } = anomaly;
    for (const id of anomaly.ids) {
      from = Math.min(from, start[id]);
      to = Math.max(to, Math.min(end[id], start[id] + 1e9));
    }
    for (const hold of anomaly.holds) to = Math.max(to, Math.min(hold.to, hold.from + 1e9));
    return [from, to];
  }

  step(by) {
    const count = this.record.anomalies.length;
    if (count) this.goTo((Math.max(this.current, by < 0 ? 0 : -1) + by + count) % count);
  }

  // Makes a canvas answer the pointer: the lanes, their head, which is above all calls, or another one
  // that says itself what is at a point.
  listen(canvas, noteAt = (x, y) => this.noteAt(x, y) ?? this.stallAt(x)) {
    const { view } = this;
    let scrolled = 0, from = null;
    const at = (event) => event.clientX - canvas.getBoundingClientRect().left;
    const below = (event) => (canvas === this.head ? -1 : event.clientY - canvas.getBoundingClientRect().top);
    const callAt = (x, y) => (canvas === this.canvas ? this.callAt(x, y) : null);
    addEventListener("scroll", () => { scrolled = performance.now(); }, { passive: true });
    // While the page scrolls, the timeline under the pointer must not take over the wheel.
    canvas.addEventListener("wheel", (event) => {
      if (!event.ctrlKey && performance.now() - scrolled < 400) return;
      event.preventDefault();
      if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
        view.pan((event.deltaX || event.deltaY) / 1000);
      } else {
        view.zoom(Math.exp(Math.min(Math.max(event.deltaY, -200), 200) / 400), this.axis.time(at(event)));
      }
    }, { passive: false });
    canvas.addEventListener("pointerdown", (event) => {
      if (event.button !== 0) return;
      canvas.setPointerCapture(event.pointerId);
      from = { x: at(event), seen: [view.from, view.to], moved: false, zooms: event.shiftKey };
    });
    canvas.addEventListener("pointermove", (event) => {
      const x = at(event), y = below(event);
      view.cursor = this.axis.time(x);
      if (from && (from.moved || Math.abs(x - from.x) > 3)) {
        from.moved = true;
        this.drag(from, x);
      }
      this.pointed(from?.moved ? null : callAt(x, y), noteAt(x, y), event);
      view.redraw();
    });
    canvas.addEventListener("pointerup", (event) => {
      const isClick = from && !from.moved;
      const flag = isClick && canvas === this.head && this.flagAt(from.x);
      const fault = isClick && canvas === this.canvas && this.faultAt(from.x, below(event));
      if (flag) this.showFlag(flag);
      else if (fault) view.show(...parseRange(fault.range));
      else if (isClick) this.select(callAt(from.x, below(event)));
      this.canvas.focus({ preventScroll: true });
      if (this.range) view.show(...this.range.map((x) => this.axis.time(x)).sort((a, b) => a - b));
      this.range = from = null;
    });
    canvas.addEventListener("pointercancel", () => { this.range = from = null; });
    canvas.addEventListener("pointerleave", () => {
      view.cursor = null;
      this.pointed(null, null, null);
      view.redraw();
    });
  }

  drag(from, x) {
    if (from.zooms) {
      this.range = [from.x, x];
      return;
    }
    const by = (from.x - x) / this.axis.scale;
    this.view.show(from.seen[0] + by, from.seen[1] + by);
  }

  listenOverview() {
    const { overview, view } = this;
    const centre = (event) => {
      view.centre(this.whole.time(event.clientX - overview.getBoundingClientRect().left));
    };
    overview.addEventListener("pointerdown", (event) => {
      overview.setPointerCapture(event.pointerId);
      centre(event);
    });
    overview.addEventListener("pointermove", (event) => { if (event.buttons & 1) centre(event); });
  }
}
