// Keeps a page current: it requests itself again after an event or an interval, and merges the result into the document.
// `main` selects this with `data-events` (a URL) and `data-interval` (seconds). Elements with `data-keep` are left alone.

/** The minimum time between two refreshes. */
const PAUSE_MS = 1000;
const RECONNECT_MS = 3000;

/**
 * Follows an event stream while the tab is visible, and reconnects after any failure.
 * @param {() => string} url The URL for each connection, which may include where to resume.
 * @param {(event: MessageEvent<string>) => void} onMessage
 * @param {(isConnected: boolean) => void} [onState]
 * @returns {() => void} Stops following.
 */
export function follow(url, onMessage, onState) {
  /** @type {EventSource | undefined} */
  let source;
  let timer = 0;
  const disconnect = () => {
    clearTimeout(timer);
    source?.close();
  };
  const connect = () => {
    disconnect();
    if (document.hidden) return;
    source = new EventSource(url());
    source.onmessage = onMessage;
    source.onopen = () => onState?.(true);
    source.onerror = () => {
      disconnect();
      timer = setTimeout(connect, RECONNECT_MS);
      onState?.(false);
    };
  };
  document.addEventListener("visibilitychange", connect);
  connect();
  return () => {
    document.removeEventListener("visibilitychange", connect);
    disconnect();
  };
}

/** @param {Node} node */
function isKept(node) {
  return node instanceof Element && node.matches("[data-keep], dialog[open]");
}

/** @param {number} status 0 if there was no response. */
function showConnection(status) {
  const toast = document.getElementById("offline");
  if (!toast?.lastElementChild) return;
  toast.hidden = status === 200;
  let cause = `The last update failed with status ${status}.`;
  if (status === 0) cause = "The connection is lost.";
  if (status === 503) cause = "The controller is unavailable.";
  if (status === 403 || status === 404) cause = "This page no longer exists, or you have lost access to it.";
  toast.lastElementChild.textContent = `${cause} What you see may be out of date.`;
}

export function startLiveUpdates() {
  const main = document.getElementById("content");
  if (!main) return;
  Idiomorph.defaults.ignoreActiveValue = true;
  Object.assign(Idiomorph.defaults.callbacks, {
    beforeNodeMorphed: (/** @type {Node} */ node) => !isKept(node),
    beforeNodeRemoved: (/** @type {Node} */ node) => !(node instanceof HTMLDialogElement && node.open),
    beforeAttributeUpdated: (/** @type {string} */ name) => name !== "open",
  });

  let timer = 0;
  let isBusy = false;
  let isStale = false;
  const schedule = () => {
    clearTimeout(timer);
    const seconds = Number(main.dataset.interval);
    if (seconds > 0) timer = setTimeout(refresh, seconds * 1000);
  };
  const refresh = () => {
    // While a form is being submitted, the page is about to be replaced.
    isStale = isBusy || document.hidden || document.querySelector("button[aria-busy]") !== null;
    if (isStale) return schedule();
    isBusy = true;
    htmx.trigger(main, "refresh");
  };
  main.addEventListener("htmx:afterRequest", (event) => {
    if (event.target !== main) return;
    showConnection(/** @type {CustomEvent<{ xhr: XMLHttpRequest }>} */ (event).detail.xhr.status);
    setTimeout(() => {
      isBusy = false;
      if (isStale) refresh();
      else schedule();
    }, PAUSE_MS);
  });
  document.addEventListener("flynn:refresh", refresh);
  document.addEventListener("visibilitychange", () => isStale && refresh());
  const { events } = main.dataset;
  if (events) follow(() => events, refresh, (isConnected) => isConnected || refresh());
  schedule();
}
