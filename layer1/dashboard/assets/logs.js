// The log page. It draws lines in batches and keeps a fixed number of them.
//
// Every connection starts with a replay of recent lines. Lines of one key are ordered, so the time of its last line,
// and the number of its lines with that time, tell which ones are new. If the replay begins after the newest line that
// was received, lines may be missing, and a notice links to a search for them.

import { follow } from "./live.js";

/** @typedef {{ time: string, key: string, origin: string, kind: string, level: string, spans: { text: string, class?: string }[] }} Line */
/** @typedef {{ lines: Line[], covers: [string, string] | null, warnings: string[], is_last: boolean }} Batch */
/** @typedef {{ time: string, count: number }} Position */

const DRAW_MS = 200;
/** How long the first lines may take before the log is said to be empty. */
const EMPTY_MS = 700;
/** No replay has more lines than this. */
const MAX_KEYS = 10_000;
const HUES = 5;
/** With the time, it fills the indentation of console.css. */
const ORIGIN_WIDTH = 15;
const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const panel = byId("log");
const rows = byId("log-lines");
const maxRows = Number(panel.dataset.rows);
const isSearch = "search" in panel.dataset;
/** The lines of several apps arrive in separate batches. */
const isMerged = panel.closest("[data-merged]") !== null;

/** @type {Map<string, Position>} The last line of each key, the least recent first. */
const positions = new Map();
/** @type {Map<string, Position>} What the current connection still has to skip. */
let replayed = new Map();
/** @type {(Line | HTMLElement)[]} */
let pending = [];
let newest = "";
let isResuming = false;
let isAtEnd = true;
let timer = 0;
/** @type {(() => void) | undefined} */
let disconnect;

/** @param {Line} line */
function isNew({ key, time }) {
  const known = replayed.get(key);
  if (known && (time < known.time || (time === known.time && known.count-- > 0))) return false;
  const last = positions.get(key) ?? { time, count: 0 };
  if (time > last.time) Object.assign(last, { time, count: 0 });
  if (time === last.time) last.count++;
  positions.delete(key);
  positions.set(key, last);
  if (positions.size > MAX_KEYS) positions.delete(positions.keys().next().value ?? "");
  return true;
}

/** @param {Record<string, string>} period */
function searchUrl(period) {
  return `?${new URLSearchParams({ ...Object.fromEntries(new URLSearchParams(location.search)), ...period })}`;
}

/** @param {(Node | string)[]} content */
function notice(...content) {
  const element = document.createElement("p");
  element.append(...content);
  return element;
}

/** @param {Line} line */
function row({ time, origin, kind, level, spans }) {
  const at = new Date(time);
  const local = new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toISOString();
  const textContent = `${MONTHS[at.getMonth()]} ${local.slice(8, 10)} ${local.slice(11, 23)} `;
  const hue = [...origin].reduce((sum, character) => sum + character.charCodeAt(0), 0) % HUES;
  const element = Object.assign(document.createElement("div"), { className: `${kind} hue-${hue}` });
  element.dataset.level = level;
  const message = document.createElement("samp");
  message.append(...spans.map(({ text, class: className }) => (className ? Object.assign(document.createElement("span"), { className, textContent: text }) : text)));
  element.append(
    Object.assign(document.createElement("time"), { dateTime: time, textContent }),
    Object.assign(document.createElement("span"), { textContent: `${origin.padEnd(ORIGIN_WIDTH)} ` }),
    message,
  );
  return element;
}

/** The rows of the selected levels. */
function shownRows() {
  const { show } = rows.dataset;
  return rows.querySelectorAll(show ? `[data-level="error"], [data-level="${show}"]` : "[data-level]");
}

/** The shown lines as text, with exact times in UTC. */
function shownText() {
  const line = (/** @type {Element} */ { children: [time, origin, message] }) =>
    `${time.getAttribute("datetime")} ${origin.textContent?.trim()} ${message.textContent}\n`;
  return [...shownRows()].map(line).join("");
}

/**
 * Puts a line after the last one that is not newer. A notice has no time, and is passed.
 * @param {HTMLElement} element
 */
function insertByTime(element) {
  const time = element.querySelector("time")?.dateTime;
  let next = null;
  for (let other = rows.lastElementChild; time && other; other = other.previousElementSibling) {
    const otherTime = other.firstElementChild?.getAttribute("datetime");
    if (otherTime && otherTime <= time) break;
    if (otherTime) next = other;
  }
  rows.insertBefore(element, next);
}

/** Keeps the newest of the lines that wait to be drawn. */
function trimPending() {
  const time = (/** @type {Line | HTMLElement} */ item) => (item instanceof HTMLElement ? "~" : item.time);
  if (isMerged) pending.sort((a, b) => Number(time(a) > time(b)) - Number(time(a) < time(b)));
  pending = pending.slice(-maxRows);
}

function draw() {
  clearTimeout(timer);
  timer = 0;
  trimPending();
  const elements = pending.map((item) => (item instanceof HTMLElement ? item : row(item)));
  if (isMerged) elements.forEach(insertByTime);
  else rows.append(...elements);
  pending = [];
  for (let excess = rows.childElementCount - maxRows; excess > 0; excess--) rows.firstElementChild?.remove();
  if (isAtEnd) rows.scrollTop = rows.scrollHeight;

  const count = rows.getElementsByTagName("time").length;
  const isFull = rows.childElementCount === maxRows;
  const prefix = rows.dataset.show ? `${shownRows().length.toLocaleString("en")} of ${isFull ? "the last " : ""}` : isFull ? "Last " : "";
  byId("log-count").textContent = `${prefix}${count.toLocaleString("en")} ${count === 1 ? "line" : "lines"}`;
  byId("log-empty").hidden = count > 0 || (isSearch && disconnect !== undefined);
  const until = rows.querySelector("time")?.dateTime;
  byId("log-older").hidden = !until || !isFull;
  const since = new URLSearchParams(location.search).get("since") || "all";
  if (until) byId("log-older").setAttribute("href", searchUrl({ since, until }));
}

/**
 * @param {string} tone
 * @param {string} text
 */
function showState(tone, text) {
  Object.assign(byId("log-state"), { className: `badge ${tone}`, textContent: text });
}

function stop() {
  disconnect?.();
  disconnect = undefined;
  draw();
}

/** @param {MessageEvent<string>} event */
function receive(event) {
  const { lines, covers, warnings, is_last: isLast } = /** @type {Batch} */ (JSON.parse(event.data));
  if (covers) {
    if (isResuming && covers[0] > newest) {
      const link = { href: searchUrl({ since: newest, until: covers[0] }), textContent: "Search that period" };
      pending.push(notice("Lines may be missing here. ", Object.assign(document.createElement("a"), link)));
    }
    isResuming = false;
    if (covers[1] > newest) newest = covers[1];
  }
  pending.push(...(isSearch ? lines : lines.filter(isNew)), ...warnings.map((text) => notice(text)));
  if (pending.length > 2 * maxRows) trimPending();
  timer ||= setTimeout(draw, DRAW_MS);
  if (!isLast) return;
  stop();
  showState(warnings.length > 0 ? "warning" : "neutral", isSearch ? "Search finished" : "Stopped");
}

function start() {
  let hasFailed = false;
  const url = () => `${panel.dataset.stream}${location.search}`;
  disconnect = follow(url, receive, (isConnected) => {
    // The page's own request tells why the connection fails, and leads to the login if the session has ended.
    if (hasFailed) document.dispatchEvent(new Event("flynn:refresh"));
    hasFailed = !isConnected;
    if (!isConnected) return showState("warning", "Reconnecting");
    if (isSearch) {
      pending = [];
      rows.replaceChildren();
      return showState("busy", "Searching");
    }
    replayed = structuredClone(positions);
    isResuming = newest !== "";
    showState("success", "Live");
    setTimeout(draw, EMPTY_MS);
  });
}

document.getElementById("log-pause")?.addEventListener("click", () => {
  const isPausing = disconnect !== undefined;
  if (isPausing) stop();
  else start();
  showState(isPausing ? "neutral" : "busy", isPausing ? "Paused" : "Connecting");
  byId("log-pause").textContent = isPausing ? "Resume" : "Pause";
});

rows.addEventListener("scroll", () => {
  isAtEnd = rows.scrollHeight - rows.scrollTop - rows.clientHeight < 30;
  byId("log-end").hidden = isAtEnd;
});

new ResizeObserver(() => isAtEnd && rows.scrollTo(0, rows.scrollHeight)).observe(rows);

byId("log-end").addEventListener("click", () => {
  isAtEnd = true;
  rows.focus();
  draw();
});

byId("log-filter").addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLSelectElement)) return;
  target.form?.querySelector(target.name === "since" ? "[name=until]" : "[name=job]")?.remove();
  target.form?.requestSubmit();
});

const level = /** @type {HTMLSelectElement} */ (byId("log-level"));
level.addEventListener("change", () => {
  rows.dataset.show = level.value;
  isAtEnd = true;
  draw();
});

byId("log-copy").addEventListener("click", async () => {
  try {
    await navigator.clipboard.writeText(shownText());
    byId("log-count").textContent = `Copied ${shownRows().length.toLocaleString("en")} lines`;
  } catch {
    byId("log-count").textContent = "The browser refused to copy. Download the lines instead.";
  }
});

byId("log-download").addEventListener("click", () => {
  const href = URL.createObjectURL(new Blob([shownText()], { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: byId("log-download").dataset.name }).click();
  URL.revokeObjectURL(href);
});

byId("log-zone").textContent = `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
start();
