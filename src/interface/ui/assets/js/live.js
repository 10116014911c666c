// Keeps the page current through server-sent events, and reconnects when the agent restarts.

import { element, find, on, parse } from "./dom.js";
import { morph } from "./morph.js";
import { syncWidgets } from "./widgets.js";

/** The agent sends an event at least every 20 seconds. A dead SSH tunnel sends nothing. */
const SILENCE_MS = 45000;
const FIRST_RETRY_MS = 500;
const MAX_RETRY_MS = 4000;

/**
 * @typedef {object} Subscription
 * @property {() => string} url Returns the URL for each new connection.
 * @property {Record<string, (data: any) => void>} events Handlers by event name, given its JSON.
 * @property {(isConnected: boolean) => void} [status] Called when the connection opens or fails.
 */

/**
 * Follows an event stream. It is closed while the tab is hidden, because a browser opens only six
 * connections to a host.
 * @param {Subscription} subscription
 * @param {AbortSignal} [stop]
 * @returns {() => void} A function that reconnects at once.
 */
export function subscribe({ url, events, status }, stop) {
  /** @type {EventSource | undefined} */
  let source;
  let timer = 0;
  let delay = FIRST_RETRY_MS;
  const close = () => {
    source?.close();
    clearTimeout(timer);
  };
  const retry = () => {
    close();
    status?.(false);
    timer = setTimeout(connect, delay);
    delay = Math.min(delay * 2, MAX_RETRY_MS);
  };
  const expectEvent = () => {
    clearTimeout(timer);
    timer = setTimeout(retry, SILENCE_MS);
  };
  const connect = () => {
    close();
    if (document.hidden || stop?.aborted) return;
    source = new EventSource(url());
    expectEvent();
    source.addEventListener("open", () => status?.(true));
    source.addEventListener("error", retry);
    for (const [name, handle] of Object.entries({ ping() {}, ...events })) {
      source.addEventListener(name, (event) => {
        if (name !== "logout") delay = FIRST_RETRY_MS;
        expectEvent();
        /** @type {(data: unknown) => void} */ (handle)(JSON.parse(event.data));
      });
    }
  };
  document.addEventListener("visibilitychange", connect, { signal: stop });
  window.addEventListener("beforeunload", () => {
    // Leaving the page is not a lost connection. If the page stays, this reconnects.
    close();
    timer = setTimeout(connect, MAX_RETRY_MS);
  }, { signal: stop });
  stop?.addEventListener("abort", close);
  connect();
  return connect;
}

/** @type {(() => void) | undefined} */
let reconnect;

/**
 * Fetches the page's current content, after an action or a change of its URL.
 * @returns {void}
 */
export function refresh() {
  reconnect?.();
}

/** @returns {void} */
export function startLiveUpdates() {
  const main = find(document, "main", HTMLElement);
  if (main.dataset.live === undefined) return;
  const banner = find(document, "#connection", HTMLElement);
  const report = (text = "") => {
    if (banner.textContent !== text) banner.textContent = text;
  };
  /** @type {Set<Element>} */
  const edited = new Set();
  on("input", "form[method=post]", (form) => edited.add(form));
  const hasInput = () => [...edited].some((form) => form.isConnected && !form.closest("dialog:not([open])"));
  const stop = new AbortController();
  reconnect = subscribe({
    url() {
      const url = new URL(location.href);
      url.searchParams.set("live", main.dataset.live ?? "");
      return url.href;
    },
    status(isConnected) {
      if (!isConnected && !banner.querySelector("a")) report("Connection lost. Reconnecting…");
    },
    events: {
      page(/** @type {{ title: string, html: string, digest: string }} */ page) {
        report();
        document.title = page.title;
        main.dataset.live = page.digest;
        morph(main, parse(page.html));
        syncWidgets();
      },
      ping: () => report(),
      stale: (/** @type {string} */ cause) => report(`Not up to date: ${cause}`),
      logout(/** @type {string} */ loginUrl) {
        if (!hasInput()) {
          stop.abort();
          location.assign(loginUrl);
        } else if (!banner.querySelector("a")) {
          // The stream keeps reconnecting, and so picks up a login in another tab.
          for (const place of [banner, document.querySelector("dialog[open] .form-error")]) {
            const link = Object.assign(element("a", "", "Log in again in a new tab"), { href: "/ui/login", target: "_blank" });
            place?.replaceChildren("Your login has ended. ", link, ", then continue here.");
          }
        }
      },
    },
  }, stop.signal);
}
