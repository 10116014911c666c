// Loads the earlier lines of a log view's sources, and follows their new ones.

import { subscribe } from "./live.js";

/** @typedef {import("./log-store.js").Batch} Batch */
/** @typedef {import("./log-store.js").Source} Source */

/** The agent accepts this many sources in one request. */
const MAX_SOURCES = 32;
const RETRY_MS = 2000;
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
   * Loads the last lines of new sources, and then follows all sources.
   * @returns {Promise<void>}
   */
  async sync() {
    if (this.isLoading || this.#removed.aborted) return;
    const isNew = (/** @type {Source} */ source) => !source.end;
    const fresh = this.#newest().filter(isNew);
    if (fresh.length > 0) await this.#load(fresh);
    const rest = this.#newest().filter(isNew);
    if (rest.length > 0) setTimeout(() => this.sync(), rest.every(({ problem }) => problem) ? RETRY_MS : 0);
    const hasProgress = fresh.length === 0 || !fresh.every(isNew);
    if (hasProgress && this.state !== "paused") this.follow();
    this.#changed();
  }

  /**
   * Loads one step of earlier output of the sources that are shown.
   * @returns {Promise<boolean>} Whether more was loaded.
   */
  async loadEarlier() {
    const sources = this.#newest().filter(({ hasEarlier, isShown }) => hasEarlier && isShown);
    if (this.isLoading || this.#store.isFull || sources.length === 0) return false;
    await this.#load(sources);
    if (this.#newest().some(({ end }) => !end)) await this.sync();
    return sources.some(({ problem }) => !problem);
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
      Object.assign(source, { problem: data.problem ?? "", hasEnded });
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
