// Keeps the time range, the filter and the selected call in the address, and shows what an address names.
const byId = (id) => document.getElementById(id);

function formatAddress({ view: { from, to }, filter, selected, record }) {
  const digits = Math.min(Math.max(Math.ceil(12 - Math.log10(to - from)), 1), 9);
  const parts = new URLSearchParams({ t: `${(from / 1e9).toFixed(digits)}s..${(to / 1e9).toFixed(digits)}s` });
  if (filter) parts.set("filter", filter);
  if (selected !== null) parts.set("op", record.calls.index[selected]);
  return `#${parts}`;
}

function focusTimeline() {
  byId("timeline").scrollIntoView();
  byId("lanes").focus({ preventScroll: true });
}

// Opens the collapsed sections around an element, and scrolls to it.
function uncover(element) {
  for (let fold = element?.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
  element?.scrollIntoView({ block: "start" });
}

// A key that was copied from a log or from the history has the run's suffix.
function applyFilter(timeline) {
  const filter = byId("filter").value.trim(), { suffix } = timeline.record;
  timeline.setFilter(suffix ? filter.replaceAll(`-${suffix}`, "") : filter);
}

// Shows the view that the parts of an address describe.
async function showView(timeline, parts) {
  const range = parseRange(parts.get("t") ?? "");
  if (range) timeline.view.show(...range);
  if (parts.has("filter")) {
    byId("filter").value = parts.get("filter");
    applyFilter(timeline);
  }
  if (!parts.has("op")) return timeline.select(null);
  if (!await timeline.open(Number(parts.get("op")), range !== null)) showMissing(byId("details"), parts.get("op"));
}

class Address {
  constructor(timeline) {
    Object.assign(this, { timeline, shown: null, waiting: null });
    addEventListener("hashchange", () => this.open());
    // A link to the current address fires no event, but the page may have scrolled away.
    addEventListener("click", ({ target }) => {
      if (target.closest("a")?.getAttribute("href") === location.hash) this.open();
    });
  }

  // A link without a filter keeps the current one. An address that names a section or an anomaly has no
  // room for the view, so its entry in the browser's history holds that.
  async open() {
    const { timeline } = this, name = location.hash.slice(1), parts = new URLSearchParams(name);
    const isView = ["t", "filter", "op"].some((part) => parts.has(part));
    clearTimeout(this.waiting);
    this.shown = null;
    if (isView) {
      focusTimeline();
      await showView(timeline, parts);
    } else if (history.state) {
      await showView(timeline, new URLSearchParams(history.state.slice(1)));
    }
    const anomaly = /^contradiction-(\d+)$/.exec(name);
    if (anomaly) {
      timeline.goTo(Number(anomaly[1]) - 1);
      uncover(byId(name));
    }
    this.shown = formatAddress(timeline);
    history.replaceState(this.shown, "", isView && timeline.filter ? this.shown : undefined);
  }

  update() {
    const address = formatAddress(this.timeline), { from, to, end } = this.timeline.view;
    byId("where").textContent = to - from >= end ? "" : `${showDuration(to - from)} in view`;
    byId("where").href = address;
    if (this.shown === null || this.shown === address) return;
    this.shown = address;
    // Browsers limit how often an address may change.
    clearTimeout(this.waiting);
    this.waiting = setTimeout(() => history.replaceState(null, "", address), 150);
  }
}
