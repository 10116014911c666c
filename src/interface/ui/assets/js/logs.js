// The log viewer: connects the page's controls and list of tasks to the store, the feed and the view.

import { copyText, element, find } from "./dom.js";
import { LogFeed, logUrl } from "./log-feed.js";
import { logRow } from "./log-row.js";
import { LogStore } from "./log-store.js";
import { LogView } from "./log-view.js";
import { toast } from "./toast.js";

/** @typedef {import("./log-store.js").Line} Line */
/** @typedef {import("./log-store.js").Source} Source */

const UPDATE_MS = 80;
/** The view rests this many times as long as its last update took. */
const REST_FACTOR = 3;
/** The number of `.log-colour-N` classes. */
const COLOURS = 8;
const WRAP_KEY = "stead-log-wrap";
const TIMES_KEY = "stead-log-times";
const STATES = { loading: "Loading", live: "Live", lost: "Reconnecting", paused: "Paused", ended: "Nothing is running" };

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} removed
 * @returns {void}
 */
export function mount(root, removed) {
  new Logs(root, removed).start();
}

/**
 * @param {number} number
 * @param {string} noun
 * @returns {string}
 */
function count(number, noun) {
  return `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
}

class Logs {
  #store = new LogStore();
  /** @type {Line[]} The lines that pass the filters. */
  #shown = [];
  /** @type {Line[]} */
  #matches = [];
  /** @type {Line | undefined} The selected match. */
  #current;
  /** @type {RegExp | undefined} */
  #search;
  #searchId = 0;
  /** Whether the newest match is still to be selected. */
  #wantsMatch = false;
  #isFiltered = false;
  #stream = "";
  #timer = 0;
  #restMs = 0;
  #root;
  #removed;
  #feed;
  #view;

  /**
   * @param {HTMLElement} root
   * @param {AbortSignal} removed
   */
  constructor(root, removed) {
    this.#root = root;
    this.#removed = removed;
    this.#feed = new LogFeed(this.#store, () => this.#changed(), removed);
    this.#view = new LogView(this.#part("view"), this.#part("rows"), (line) => this.#row(line), () => {
      this.#reportPosition();
      if (this.#feed.state === "paused") this.#changed();
    });
  }

  /**
   * @param {string} name
   * @returns {HTMLElement}
   */
  #part(name) {
    return find(this.#root, `#log-${name}`, HTMLElement);
  }

  /** @returns {void} */
  start() {
    /** @type {(name: string, handle: (event: MouseEvent) => void) => void} */
    const onClick = (name, handle) => this.#part(name).addEventListener("click", handle);
    onClick("previous", () => this.#step(-1));
    onClick("next", () => this.#step(1));
    onClick("earlier", () => this.#feed.loadEarlier());
    onClick("copy", () => this.#copy());
    onClick("wrap", () => this.#wrap(this.#part("wrap").ariaPressed !== "true"));
    onClick("times", () => {
      const isOn = this.#part("times").ariaPressed !== "true";
      localStorage.setItem(TIMES_KEY, String(isOn));
      this.#showTimes(isOn);
    });
    onClick("latest", () => {
      getSelection()?.removeAllRanges();
      this.#view.follow();
      this.#part("view").focus();
      this.#changed();
    });
    onClick("filter", () => {
      this.#isFiltered = !this.#isFiltered;
      this.#part("filter").ariaPressed = String(this.#isFiltered);
      this.#update();
      if (this.#current) this.#view.reveal(this.#current);
    });
    onClick("streams", ({ target }) => {
      if (!(target instanceof HTMLButtonElement)) return;
      for (const button of this.#part("streams").children) button.ariaPressed = String(button === target);
      this.#stream = target.value;
      this.#readTasks();
    });
    this.#startSearch();
    this.#wrap(localStorage.getItem(WRAP_KEY) !== "false");
    this.#showTimes((localStorage.getItem(TIMES_KEY) ?? String(matchMedia("(width > 760px)").matches)) === "true");
    const tasks = this.#part("tasks");
    tasks.addEventListener("change", () => this.#readTasks());
    const observer = new MutationObserver(() => this.#readTasks("0.0") && this.#feed.restart());
    observer.observe(tasks, { childList: true, subtree: true, attributeFilter: ["data-run"] });
    this.#readTasks();
    this.#feed.start();
  }

  /** @returns {void} */
  #startSearch() {
    const input = find(this.#root, "#log-search", HTMLInputElement);
    const search = () => {
      const pattern = input.value.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
      this.#search = pattern ? new RegExp(pattern, "gi") : undefined;
      this.#searchId += 1;
      this.#current = undefined;
      this.#wantsMatch = Boolean(pattern);
      if (!pattern && this.#view.isAtEnd) this.#view.follow();
      this.#view.repaint();
      this.#changed();
    };
    input.addEventListener("input", search);
    input.addEventListener("keydown", ({ key, shiftKey }) => key === "Enter" && this.#step(shiftKey ? 1 : -1));
    // The browser's own search sees only the rows near the viewport. A second press opens it.
    document.addEventListener("keydown", (event) => {
      if (event.key !== "f" || !(event.ctrlKey || event.metaKey) || event.target === input) return;
      event.preventDefault();
      input.focus();
      input.select();
    }, { signal: this.#removed });
    if (input.value) search();
  }

  /**
   * Reads the list of tasks, which live updates change. A task that leaves it keeps its lines.
   * @param {string} [position] The position from which new tasks are followed. Empty for their last lines.
   * @returns {boolean} Whether a task is new or has started again.
   */
  #readTasks(position = "") {
    const { sources } = this.#store;
    let hasStarted = false;
    /** @type {Map<Source, boolean>} Whether each listed source is selected. */
    const listed = new Map();
    for (const chip of this.#root.querySelectorAll("label[data-alloc]")) {
      if (!(chip instanceof HTMLElement)) continue;
      const { alloc = "", task = "", label = "", run = "", finished = "" } = chip.dataset;
      const box = find(chip, "input", HTMLInputElement);
      const colour = Math.floor(sources.size / 2) % COLOURS;
      for (const stream of ["stdout", "stderr"]) {
        const key = [alloc, stream, task].join("/");
        const source = sources.get(key) ?? {
          alloc, task, stream, label, colour, run: "", finished: 0, start: position, end: position, history: [],
          partial: undefined, hasEarlier: false, hasEnded: true, isListed: true, isShown: true, problem: "",
        };
        if (source.hasEnded && source.run !== run && !(source.run && run.startsWith("dead"))) {
          hasStarted = true;
          source.hasEnded = false;
        }
        Object.assign(source, { run, finished: Date.parse(finished) > 0 ? Date.parse(finished) : Infinity });
        sources.set(key, source);
        listed.set(source, box.checked);
        box.className = `log-colour-${source.colour}`;
      }
    }
    // Selecting some tasks also hides those that have left the list.
    const showsAll = [...listed.values()].every(Boolean);
    for (const source of sources.values()) {
      source.isListed = listed.has(source);
      source.isShown = (listed.get(source) ?? showsAll) && [source.stream, ""].includes(this.#stream);
    }
    this.#reportSources();
    this.#changed();
    return hasStarted;
  }

  /** @returns {void} */
  #reportSources() {
    const sources = [...this.#store.sources.values()];
    const width = sources.length > 2 ? Math.max(...sources.map(({ label }) => label.length)) : 0;
    this.#part("panel").style.setProperty("--label-chars", String(width));
    this.#part("panel").classList.toggle("log-merged", width > 0);
    const wanted = sources.filter(({ isShown, isListed }) => isShown && isListed);
    const name = encodeURIComponent(this.#root.dataset.name ?? "");
    this.#part("download").setAttribute("href", `${logUrl("download", wanted, () => "")}&name=${name}`);
    this.#part("download").hidden = wanted.length === 0;
  }

  /**
   * @param {Line} line
   * @returns {HTMLElement}
   */
  #row(line) {
    const row = logRow(line, this.#search);
    row.classList.toggle("log-current", line === this.#current);
    row.classList.toggle("log-first-live", line === this.#store.live[0] && Boolean(this.#store.orderNote));
    return row;
  }

  /** @returns {void} */
  #changed() {
    // Trimming would remove the lines that the user is reading.
    if (this.#store.isOverfull && !this.#view.isFollowing) this.#feed.pause();
    else if (this.#store.isOverfull) this.#store.trim();
    if (this.#feed.state === "paused" && this.#view.isFollowing) this.#feed.follow();
    this.#timer ||= setTimeout(() => this.#update(), Math.max(UPDATE_MS, this.#restMs));
  }

  /** @returns {void} */
  #update() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    const started = performance.now();
    const [search, searchId] = [this.#search, this.#searchId];
    const lines = this.#store.all().filter(({ source }) => source.isShown);
    this.#matches = !search ? [] : lines.filter((line) => {
      if (line.searchId !== searchId) {
        line.searchId = searchId;
        line.isMatch = !line.isNote && line.text.search(search) >= 0;
      }
      return line.isMatch;
    });
    this.#shown = search && this.#isFiltered ? this.#matches : lines;
    this.#view.show(this.#shown);
    if (this.#wantsMatch && this.#matches.length > 0 && !this.#isFiltered) this.#select(this.#matches.at(-1));
    // A search covers all earlier output that fits.
    const canLoad = this.#sources().some(({ hasEarlier, problem }) => hasEarlier && !problem);
    if (search && canLoad) this.#feed.loadEarlier();
    this.#report(lines.length);
    this.#restMs = REST_FACTOR * (performance.now() - started);
  }

  /** @returns {Source[]} */
  #sources() {
    return [...this.#store.sources.values()].filter(({ isShown }) => isShown);
  }

  /**
   * @param {number} total
   * @returns {void}
   */
  #report(total) {
    /** @type {(name: string, text: string) => void} */
    const set = (name, text) => {
      if (this.#part(name).textContent !== text) this.#part(name).textContent = text;
    };
    const { isLoading, state } = this.#feed;
    const hasEarlier = this.#sources().some((source) => source.hasEarlier);
    const position = this.#current ? this.#matches.indexOf(this.#current) + 1 : 0;
    const found = this.#matches.length.toLocaleString("en");
    const matches = position > 0 ? `${position.toLocaleString("en")} of ${found}` : `${found} match${found === "1" ? "" : "es"}`;
    set("match-count", hasEarlier ? `${matches} so far` : matches);
    set("count", count(total, "line") + (hasEarlier ? " loaded" : ""));
    set("order", this.#store.orderNote);
    set("state", STATES[state]);
    const reason = isLoading ? "Loading…" : this.#store.isFull ? "The download has the earlier output" : "";
    set("earlier", hasEarlier ? reason || "Load earlier output" : "Start of the log");
    this.#part("earlier").ariaDisabled = String(!hasEarlier || Boolean(reason));
    this.#part("state").dataset.state = state;
    this.#part("matches").hidden = !this.#search;
    // Hiding it again would move the lines.
    if (hasEarlier) this.#part("start").hidden = false;
    this.#part("empty").hidden = this.#shown.length > 0;
    set("empty", this.#emptyText(total));
    const failing = this.#sources().filter(({ problem, isListed }) => problem && isListed && state !== "lost");
    const problems = [...new Set(failing.map(({ label, problem }) => `${label}: ${problem}`))].slice(0, 3);
    if (this.#part("problems").textContent !== problems.join("")) {
      this.#part("problems").replaceChildren(...problems.map((text) => element("p", "", text)));
    }
    if (this.#view.isFollowing) this.#view.follow();
    this.#reportPosition();
  }

  /** @returns {void} */
  #reportPosition() {
    this.#part("latest").hidden = this.#view.isAtEnd && this.#feed.state !== "paused";
  }

  /**
   * @param {number} total
   * @returns {string}
   */
  #emptyText(total) {
    if (this.#store.sources.size === 0) return this.#root.dataset.idle ?? "";
    if (this.#sources().length === 0) return "Nothing is selected.";
    if (this.#sources().every(({ problem }) => problem)) return "The log cannot be read.";
    if (total > 0) return "No line matches.";
    if (this.#feed.state === "loading") return "Loading…";
    return `No output${this.#stream && ` on ${this.#stream}`}${this.#feed.state === "ended" ? "" : " yet"}.`;
  }

  /**
   * @param {Line | undefined} line
   * @returns {void}
   */
  #select(line) {
    this.#wantsMatch = false;
    this.#current = line;
    this.#view.repaint();
    if (line) this.#view.reveal(line);
  }

  /**
   * @param {1 | -1} direction
   * @returns {void}
   */
  #step(direction) {
    const wasPending = this.#wantsMatch;
    this.#update();
    // That update has just selected the newest match.
    if (wasPending && !this.#wantsMatch) return;
    const position = this.#current ? this.#matches.indexOf(this.#current) : -1;
    this.#select(this.#matches.at(position < 0 ? -1 : (position + direction) % this.#matches.length));
    this.#update();
  }

  /**
   * @param {boolean} isOn
   * @returns {void}
   */
  #wrap(isOn) {
    localStorage.setItem(WRAP_KEY, String(isOn));
    this.#part("wrap").ariaPressed = String(isOn);
    this.#view.repaint(() => this.#part("panel").classList.toggle("log-nowrap", !isOn));
  }

  /**
   * @param {boolean} isOn
   * @returns {void}
   */
  #showTimes(isOn) {
    this.#part("times").ariaPressed = String(isOn);
    this.#view.repaint(() => this.#part("panel").classList.toggle("log-timed", isOn));
  }

  /** @returns {Promise<void>} */
  async #copy() {
    const isMerged = this.#store.sources.size > 2;
    const lines = this.#shown.map(({ source, text }) => (isMerged ? `${source.label} | ${text}` : text));
    if (await copyText(lines.join("\n"))) toast("good", `Copied ${count(lines.length, "line")}.`);
    else toast("bad", "The browser did not allow copying. Download the log instead.");
  }
}
