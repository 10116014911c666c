// Loads the earlier lines of a log view's sources, and follows their new ones.

import { subscribe } from "./live.js";

/** @typedef {import("./log-store.js").Batch} Batch */
/** @typedef {import("./log-store.js").Source} Source */

/** The agent accepts this many sources in one request. */
const MAX_SOURCES = 32;
const RETRY_MS = 3000;
const HISTORY_TIMEOUT_MS = 60_000;

/**
 * @param {string} route
 * @param {Source[]} sources
 * @param {(source: Source) => string} position
 * @returns {string}
 */
export function logUrl(route, sources, position) {
  const field = (/** @type {Source} */ source) => [source.alloc, source.stream, position(source), source.task].join("/");
  const fields = sources.slice(0, MAX_SOURCES).map((source) => ["source", field(source)]);
  return `/ui/logs/${route}?${new URLSearchParams(fields)}`;
}

export class LogFeed {
  /** @type {"loading" | "live" | "lost" | "paused" | "ended"} */
  state = "loading";
  isLoading = false;
  /** @type {AbortController | undefined} */
  #stream;
  #store;
  #changed;
  #removed;

  /**
   * @param {import("./log-store.js").LogStore} store
   * @param {() => void} changed
   * @param {AbortSignal} removed
   */
  constructor(store, changed, removed) {
    this.#store = store;
    this.#changed = changed;
    this.#removed = removed;
    removed.addEventListener("abort", () => this.#stream?.abort());
  }

  /** @returns {Source[]} The newest sources first, so that they are within the limit. */
  #newest() {
    return [...this.#store.sources.values()].reverse();
  }

  /**
   * Loads the last lines of the page's first sources, and then follows them. Retries those that fail.
   * @returns {Promise<void>}
   */
  async start() {
    const isWaiting = (/** @type {Source} */ source) => !source.end && source.isListed;
    const waiting = this.#newest().filter(isWaiting);
    if (waiting.length > 0 && !this.isLoading) await this.#load(waiting);
    if (this.state === "loading" || !waiting.every(isWaiting)) this.restart();
    if (waiting.some(isWaiting) && !this.#removed.aborted) setTimeout(() => this.start(), RETRY_MS);
    this.#changed();
  }

  /**
   * Follows the current sources, unless the feed is paused.
   * @returns {void}
   */
  restart() {
    if (this.state !== "paused") this.follow();
  }

  /**
   * Follows a source again if its stream ended although its task still runs.
   * @param {Source} source
   * @returns {void}
   */
  #confirmEnd(source) {
    if (!source.hasEnded || !source.isListed || source.run.startsWith("dead")) return;
    source.hasEnded = false;
    this.restart();
  }

  /**
   * Loads one step of earlier output of the sources that are shown.
   * @returns {Promise<void>}
   */
  async loadEarlier() {
    const sources = this.#newest().filter(({ hasEarlier, isShown }) => hasEarlier && isShown);
    if (!this.isLoading && !this.#store.isFull && sources.length > 0) await this.#load(sources);
  }

  /**
   * @param {Source[]} wanted
   * @returns {Promise<void>}
   */
  async #load(wanted) {
    const sources = wanted.slice(0, MAX_SOURCES);
    const starts = sources.map(({ start }) => start);
    this.isLoading = true;
    this.#changed();
    /** @type {(Batch & { source: number, problem?: string })[]} */
    let items;
    try {
      const signal = AbortSignal.timeout(HISTORY_TIMEOUT_MS);
      const response = await fetch(logUrl("history", sources, ({ start }) => start), { signal });
      items = (await response.text()).split("\n").map((line) => JSON.parse(line));
      if (items.pop() !== null) throw new Error("incomplete response");
    } catch {
      items = sources.map((_, source) => /** @type {any} */ ({ source, problem: "The agent did not respond." }));
    }
    sources.forEach((source, index) => {
      const batches = items.filter((item) => item.source === index);
      source.problem = batches.at(-1)?.problem ?? "";
      // The start moves if the store is trimmed during the request.
      if (!source.problem && source.start === starts[index]) this.#store.prepend(source, batches);
    });
    this.#store.sort();
    this.isLoading = false;
    this.#changed();
  }

  /** @returns {void} */
  pause() {
    this.#stream?.abort();
    this.state = "paused";
  }

  /**
   * Follows each source that has not ended, from the position after its last line.
   * @returns {void}
   */
  follow() {
    this.#stream?.abort();
    const sources = this.#newest().filter(({ end, hasEnded }) => end && !hasEnded).slice(0, MAX_SOURCES);
    this.state = sources.length > 0 ? "live" : "ended";
    if (sources.length === 0 || this.#removed.aborted) return;
    /** @type {(data: Batch & { source: number, problem?: string }, hasEnded?: boolean) => void} */
    const receive = (data, hasEnded = false) => {
      const source = sources[data.source];
      if (!source) return;
      source.problem = data.problem ?? "";
      source.hasEnded = hasEnded || (Boolean(data.problem) && !source.isListed);
      if (hasEnded) setTimeout(() => this.#confirmEnd(source), RETRY_MS);
      if (!data.problem) this.#store.append(source, data);
      if (sources.every((one) => one.hasEnded)) this.follow();
      this.#changed();
    };
    this.#stream = new AbortController();
    subscribe({
      url: () => logUrl("stream", sources, ({ end }) => end),
      events: { lines: receive, problem: receive, end: (batch) => receive(batch, true) },
      status: (isConnected) => {
        this.state = isConnected ? "live" : "lost";
        this.#changed();
      },
    }, this.#stream.signal);
  }
}
