// Connects the timeline to its page, and starts the report when its record is decompressed.
function listenToChoices(record, charts, view) {
  const select = byId("kind");
  const known = record.kinds.filter((kind) => record.series.kinds[kind]);
  for (const kind of ["all", ...known]) select.append(element("option", {}, kind));
  select.addEventListener("change", () => {
    charts.kind = select.value;
    view.redraw();
  });
  byId("linked").addEventListener("change", (event) => {
    charts.linked = event.target.checked;
    view.redraw();
  });
}

function listenToFilter(timeline) {
  const input = byId("filter");
  let waiting;
  const apply = () => applyFilter(timeline);
  input.addEventListener("input", () => {
    clearTimeout(waiting);
    waiting = setTimeout(apply, 120);
  });
  input.addEventListener("keydown", (event) => {
    if (event.key !== "Escape") return;
    input.value = "";
    apply();
    byId("lanes").focus();
  });
}

// How many calls match the filter, or else which anomaly the keys have led to.
function describeMatches({ filter, found, total, current, record, hasStepped }) {
  if (filter) return found === null ? "searching …" : `${found.toLocaleString("en")} of ${total.toLocaleString("en")}`;
  return hasStepped ? `anomaly ${current + 1} of ${record.anomalies.length}` : "";
}

function listenToKeys(timeline, view) {
  const keys = {
    "+": () => view.zoom(0.6), "=": () => view.zoom(0.6), "-": () => view.zoom(1 / 0.6),
    n: () => goToNext(timeline, 1), p: () => goToNext(timeline, -1), 0: () => view.show(0, view.end),
    "/": () => { byId("timeline").scrollIntoView(); byId("filter").focus({ preventScroll: true }); },
    "?": () => byId("help").showModal(), Escape: () => timeline.select(null),
  };
  // Outside the timeline, the arrow keys scroll.
  const arrows = {
    ArrowLeft: (shift) => (shift ? timeline.stepCall(-1) : view.pan(-0.2)), ArrowUp: () => timeline.stepLane(-1),
    ArrowRight: (shift) => (shift ? timeline.stepCall(1) : view.pan(0.2)), ArrowDown: () => timeline.stepLane(1),
  };
  addEventListener("keydown", (event) => {
    const typing = /^(INPUT|SELECT|TEXTAREA)$/.test(event.target.tagName);
    if (typing || byId("help").open || event.ctrlKey || event.metaKey || event.altKey) return;
    const act = keys[event.key] ?? (document.activeElement === timeline.canvas && arrows[event.key]);
    if (!act) return;
    event.preventDefault();
    act(event.shiftKey);
  });
}

function listenToButtons(timeline, view) {
  const clicks = {
    previous: () => goToNext(timeline, -1), next: () => goToNext(timeline, 1), whole: () => view.show(0, view.end),
    "zoom-in": () => view.zoom(0.6), "zoom-out": () => view.zoom(1 / 0.6),
  };
  byId("help-open").hidden = false;
  byId("help-open").addEventListener("click", () => byId("help").showModal());
  for (const [id, click] of Object.entries(clicks)) byId(id).addEventListener("click", click);
  const some = timeline.record.anomalies.length > 0;
  byId("previous").hidden = byId("next").hidden = !some;
  for (const button of document.querySelectorAll("button.show")) {
    button.hidden = false;
    button.addEventListener("click", () => {
      timeline.goTo(Number(button.dataset.contradiction));
      focusTimeline();
    });
  }
}

// The messages between nodes, if they were recorded.
function showMessages(record, view, timeline) {
  const canvas = byId("passages");
  if (!canvas) return;
  canvas.hidden = byId("message-kinds").hidden = !record.messages;
  if (!record.messages) return;
  const messages = new Messages(record, view, canvas);
  timeline.listen(canvas, (x, y) => messages.noteAt(x, y));
  byId("message-kinds").append(...messages.choices());
}

function listenToCopy() {
  const button = byId("copy");
  button.hidden = !navigator.clipboard;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(byId("command").textContent);
    button.textContent = "Copied";
  });
}

// Scrolls what is opened to the contradiction: each log, and the history of each object.
function scrollToMoments() {
  for (const figure of document.querySelectorAll(".object[open] figure:not(.shown)")) {
    const framed = [...figure.querySelectorAll(".framed")].map((frame) => frame.getBoundingClientRect()).filter(({ width }) => width);
    const left = Math.max(...framed.map((box) => box.left)) - figure.getBoundingClientRect().left;
    figure.scrollLeft = left - figure.clientWidth * 0.6;
    figure.classList.add("shown");
  }
  for (const moment of document.querySelectorAll(":is(#logs, #nodes details[open]) .moment:not(.shown)")) {
    const log = moment.parentElement;
    log.scrollTop = moment.offsetTop - log.offsetTop - log.clientHeight / 3;
    moment.classList.add("shown");
  }
}

// Shows the next or previous contradiction: in the timeline if that is visible, otherwise in the list.
function goToNext(timeline, by) {
  timeline.step(by);
  if (!isSeen(timeline.canvas)) uncover(byId(`contradiction-${timeline.current + 1}`));
  timeline.hasStepped = timeline.record.anomalies.length > 0;
}

function listenToPicks(timeline) {
  const tip = new Tip(), box = byId("details");
  timeline.pointed = (id, note, event) => {
    if (id === null) tip.show(event && note, event); else tip.showCall(timeline.record, id, event);
  };
  let picks = 0;
  timeline.picked = async (id) => {
    const pick = ++picks, details = id === null ? null : await timeline.fetchDetails(id);
    if (pick !== picks) return;
    if (details) showDetails(...details, box, () => timeline.select(null)); else box.hidden = true;
  };
}

// What the report and the page of all operations share.
async function startTimeline(timeline) {
  const { view } = timeline;
  for (const id of ["tools", "timeline-view", "legend"]) byId(id).hidden = false;
  listenToPicks(timeline);
  listenToFilter(timeline);
  listenToKeys(timeline, view);
  listenToButtons(timeline, view);
  timeline.goTo(0);
  const address = new Address(timeline);
  await address.open();
  timeline.told = () => {
    address.update();
    const matches = describeMatches(timeline);
    if (byId("matches").textContent !== matches) byId("matches").textContent = matches;
  };
  addEventListener("resize", () => view.redraw());
  addEventListener("scroll", () => view.redraw(), { passive: true });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    colours = null;
    view.redraw();
  });
  view.redraw();
}

async function main() {
  const data = byId("data");
  const record = layOut(await inflate(data.textContent.trim()));
  byId("charts").hidden = record.calls.count === 0;
  const view = new View(record.end);
  const timeline = new Timeline(record, view, byId("lanes"), byId("overview"));
  const charts = new Charts(record, view, byId("latency"), byId("throughput"));
  charts.clicked = focusTimeline;
  showMessages(record, view, timeline);
  listenToChoices(record, charts, view);
  listenToCopy();
  await startTimeline(timeline);
  data.remove();
  addEventListener("beforeprint", () => view.print());
  addEventListener("afterprint", () => { isPrinted = false; });
  addEventListener("toggle", () => {
    scrollToMoments();
    view.redraw();
  }, { capture: true });
  scrollToMoments();
}

// Pages that fetch their record start by themselves.
if (byId("data")) main().catch((error) => {
  byId("timeline").append(element("p", { class: "note" }, `The timeline cannot be drawn: ${error.message}`));
  throw error;
});
