// A terminal session, for a command or for an action of a job. `pages/terminal/mod.rs` describes the messages.

import { csrfToken, find, originKey } from "./dom.js";
import { confirm } from "./forms.js";
import { startInput } from "./terminal-input.js";
import { Screen } from "./terminal-screen.js";
import { toast } from "./toast.js";

/** Below the agent's limit for one message. */
const CHUNK_BYTES = 4096;
const RESIZE_DELAY_MS = 60;

/** @typedef {import("./terminal-screen.js").Frame | { exit: number } | { error: string }} Message */
/** @typedef {Record<string, string | undefined>} Fields The form that starts a session. */

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @returns {void}
 */
export function mount(root, signal) {
  const screen = new Screen(root);
  const modes = { applicationKeys: false, bracketedPaste: false };
  /** @type {WebSocket | undefined} The current session. */
  let socket;
  let texts = statusTexts({});
  let size = { cols: 0, rows: 0 };
  /** @type {(string | Uint8Array<ArrayBuffer>)[]} Messages that wait for the socket to open. */
  let queue = [];
  const send = (/** @type {string | Uint8Array<ArrayBuffer>} */ message) => {
    if (socket?.readyState === WebSocket.OPEN) socket.send(message);
    else if (socket) queue.push(message);
  };
  const end = (/** @type {string} */ tone, /** @type {string} */ text) => {
    if (socket?.readyState === WebSocket.OPEN) socket.close();
    socket = undefined;
    screen.cursor.hidden = true;
    showState(root, "ended", tone, text);
  };
  const receive = (/** @type {Message} */ message) => {
    if ("error" in message) return end("bad", message.error);
    if ("exit" in message) return end(message.exit === 0 ? "neutral" : "warning", `${texts.exited} with code ${message.exit}`);
    const current = socket;
    screen.draw(message);
    modes.applicationKeys = message.applicationKeys;
    modes.bracketedPaste = message.bracketedPaste;
    showState(root, "open", "good", texts.open);
    // A hidden or slow tab gets no frames that it would not draw.
    requestAnimationFrame(() => current === socket && send("ack"));
  };

  const start = (/** @type {Fields} */ fields) => {
    showState(root, "open", "info", "Connecting…");
    screen.reset();
    size = screen.measure();
    texts = statusTexts(fields);
    queue = [JSON.stringify({ ...fields, csrf: csrfToken(), key: originKey(), ...size })];
    const own = new WebSocket(location.origin.replace(/^http/, "ws") + root.dataset.socket);
    socket = own;
    own.addEventListener("open", () => (own === socket ? queue.splice(0).forEach(send) : own.close()));
    own.addEventListener("message", ({ data }) => own === socket && receive(JSON.parse(data)));
    own.addEventListener("close", () => own === socket && end("bad", queue.length > 0
      ? "Failed to connect. The agent is down, or a proxy does not pass on WebSockets."
      : "The connection to the agent was lost."));
    screen.scroller.scrollIntoView({ block: "nearest" });
    screen.input.focus({ preventScroll: true });
  };
  root.addEventListener("submit", async (event) => {
    event.preventDefault();
    const { target: form, submitter } = event;
    if (!(form instanceof HTMLFormElement)) return;
    // Read now: a live update can change the form while the confirmation is open.
    /** @type {Fields} */
    const fields = { task: "" };
    for (const [name, value] of new FormData(form)) fields[name] = String(value);
    if (socket && fields.action) return toast("bad", "An action is still running. Wait for it, or stop it.");
    if (fields.action && !(submitter && (await confirm(submitter)))) return;
    if (!socket && !signal.aborted) start(fields);
  });
  find(root, "#terminal-disconnect", HTMLElement).addEventListener("click", () => end("neutral", texts.closed));
  startInput(root, modes, (text) => {
    const bytes = new TextEncoder().encode(text);
    for (let start = 0; start < bytes.length; start += CHUNK_BYTES) send(bytes.subarray(start, start + CHUNK_BYTES));
    screen.scrollToEnd();
  });

  let timer = 0;
  new ResizeObserver(() => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      const fitting = screen.measure();
      if (fitting.cols !== size.cols || fitting.rows !== size.rows) send(JSON.stringify((size = fitting)));
    }, RESIZE_DELAY_MS);
  }).observe(screen.scroller);
  fitAboveKeyboard(root, signal);
  // Ctrl+W deletes a word in a shell, and browsers do not let a page have that key.
  let isCtrlDown = false;
  for (const type of ["keydown", "keyup", "focusout"]) {
    root.addEventListener(type, (event) => (isCtrlDown = event instanceof KeyboardEvent && event.ctrlKey));
  }
  window.addEventListener("beforeunload", (event) => {
    if (socket && isCtrlDown) event.preventDefault();
  }, { signal });
  window.addEventListener("pagehide", () => socket && end("neutral", texts.closed), { signal });
  signal.addEventListener("abort", () => socket?.close());
  if (root.dataset.connect) start({ task: root.dataset.connect });
}

/**
 * @param {Fields} fields
 * @returns {{ open: string, exited: string, closed: string }}
 */
function statusTexts({ task, action, allocation = "" }) {
  if (!action) return { open: `Connected to ${task}`, exited: "Exited", closed: "Disconnected" };
  const run = `“${action}” in ${allocation.slice(0, 8)}`;
  return { open: `Running ${run}`, exited: `${run} exited`, closed: `Stopped ${run}` };
}

/**
 * @param {HTMLElement} root
 * @param {"open" | "ended"} state
 * @param {string} tone
 * @param {string} text
 * @returns {void}
 */
function showState(root, state, tone, text) {
  const status = find(root, ".terminal-status", HTMLElement);
  if (status.textContent === text) return;
  status.textContent = text;
  status.className = `terminal-status ${tone}`;
  const connect = root.querySelector("#terminal-connect");
  const disconnect = find(root, "#terminal-disconnect", HTMLElement);
  const hadFocus = root.contains(document.activeElement);
  find(root, ".terminal-window", HTMLElement).dataset.state = state;
  find(root, "textarea", HTMLTextAreaElement).disabled = state !== "open";
  if (connect instanceof HTMLElement) {
    find(connect, "span", HTMLElement).textContent = "Reconnect";
    connect.hidden = state === "open";
  }
  disconnect.hidden = state !== "open";
  // Not the button: keys that were meant for the old session must not start a new one.
  if (state === "ended" && hadFocus) find(root, ".terminal-scroll", HTMLElement).focus({ preventScroll: true });
}

/**
 * A phone's keyboard covers the page without resizing it. The terminal then takes the visible part.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @returns {void}
 */
function fitAboveKeyboard(root, signal) {
  const terminal = find(root, ".terminal-window", HTMLElement);
  const viewport = window.visualViewport;
  const fit = () => {
    if (!viewport) return;
    const isCovered = viewport.height * viewport.scale < 0.8 * document.documentElement.clientHeight;
    terminal.classList.toggle("above-keyboard", isCovered && terminal.contains(document.activeElement));
    terminal.style.setProperty("--visible-top", `${viewport.offsetTop}px`);
    terminal.style.setProperty("--visible-height", `${viewport.height}px`);
  };
  for (const type of ["resize", "scroll"]) viewport?.addEventListener(type, fit, { signal });
}
