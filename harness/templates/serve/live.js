// Draws the status updates of a run in progress. Recorded strings are inserted as text, never as HTML.
const number = (n) => n.toLocaleString("en");

function listItem(name, text) {
  return element("li", { class: name }, text);
}

// The last seconds, with the faults that were in force. The last second is not over yet.
function drawSeconds({ rates, since, stretches, time }) {
  const second = 1e9, colours = theme();
  const area = { ...prepare(byId("rates"), 200), top: 34, bottom: 172 };
  const view = { from: since * second, to: (since + Math.max(rates.length, 10)) * second };
  Object.assign(area, axis(view, area));
  const faults = stretches.map((it) => ({ ...it, to: it.to ?? time, colour: it.colour ?? colours.muted }));
  drawTicks(area.g, view, area, area, colours, 187);
  drawBands(area.g, view, area, area, faults);
  nameFaults(area, faults.filter(({ to }) => to >= view.from), colours);
  const [ok, fail, info] = [0, 1, 2].map((outcome) => rates.map((rate) => rate[outcome]));
  drawRates(area, { width: second, before: since, ok, fail, info }, colours);
}

// Labels the fault bands in two rows. Labels that do not fit are skipped; the list below has them.
function nameFaults({ g, x, left }, faults, colours) {
  const ends = [left, left];
  g.textAlign = "left";
  for (const { what, from, colour } of faults) {
    const at = Math.max(x(from), left), row = ends.findIndex((end) => end <= at);
    if (row < 0) continue;
    g.fillStyle = colour;
    g.fillRect(at, row * 15 + 3, 3, 11);
    g.fillStyle = colours.ink;
    g.fillText(what, at + 6, row * 15 + 9);
    ends[row] = at + g.measureText(what).width + 14;
  }
}

function seconds(ns) {
  return `${(ns / 1e9).toFixed(1)} s`;
}

function show(news) {
  const { total, rates } = news;
  for (const outcome of ["ok", "fail", "info"]) byId(outcome).textContent = number(total[outcome]);
  byId("outstanding").textContent = number(news.outstanding);
  byId("most").textContent = `not answered yet, at most ${number(news.most)} at once`;
  // The last second is not over yet.
  const whole = rates.length > 1 ? rates[rates.length - 2] : rates[0];
  byId("rate").textContent = whole ? number(whole[0] + whole[1] + whole[2]) : "–";
  byId("elapsed").textContent = `${seconds(news.time)} recorded`;
  const left = news.of === null ? null : Math.max((news.first_call ?? news.time) + news.of - news.time, 0);
  byId("left").textContent = left === null ? "unknown" : left > 0 ? seconds(left) : "settling";
  drawSeconds(news);
  const nodes = Object.entries(news.nodes).map(([name, state]) => {
    const leads = news.leaders.includes(name) ? " ★ leader" : "";
    const label = news.frozen.includes(name) ? byId("nodes").dataset.frozen : state;
    return listItem(`state ${state}`, `${name} ${label}${leads}`);
  });
  byId("nodes").replaceChildren(...nodes);
  const faults = Object.values(news.faults).map((what) => listItem("state fault", what));
  byId("faults").replaceChildren(...(faults.length ? faults : [listItem("muted", "none")]));
  byId("injected").textContent = `${number(news.injected)} injected so far`;
  // The verdict comes at the end, but an anomaly is shown as soon as it is found.
  byId("class").className = `badge ${news.found ? "violation" : news.class}`;
  byId("class").replaceChildren(element("b", {}, news.sign), ` ${news.class}`);
  byId("reason").textContent = news.found ? "anomaly found" : news.reason;
  const claim = news.claim || news.found;
  if (claim) byId("claim").textContent = claim;
}

const source = new EventSource(`${byId("live").dataset.run}/events`);
source.addEventListener("news", (event) => {
  const news = JSON.parse(event.data);
  byId("lost").hidden = true;
  if (!news.over) return show(news);
  source.close();
  location.replace(news.next_page);
});
source.addEventListener("error", () => { byId("lost").hidden = false; });
