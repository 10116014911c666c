// DOM helpers shared by all modules.

/**
 * The content security policy allows no other way to turn a string into HTML.
 * @type {{ createHTML(html: string): string } | undefined}
 */
const policy = Reflect.get(window, "trustedTypes")?.createPolicy("stead", {
  createHTML: (/** @type {string} */ html) => html,
});

export const ORIGIN_KEY_ITEM = "stead-origin-key";

const FULL_TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const CLOCK_TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const WEEKDAY = new Intl.DateTimeFormat("en", { weekday: "long" });

/**
 * Parses HTML that the agent rendered. Never pass any other text.
 * @param {string} html
 * @returns {DocumentFragment}
 */
export function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = policy ? policy.createHTML(html) : html;
  localizeTimes(template.content);
  return template.content;
}

/**
 * Converts `time` elements, and texts with a time in them, to the browser's time zone.
 * @param {ParentNode} root
 * @returns {void}
 */
export function localizeTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (Number.isNaN(date.getTime())) continue;
    time.title = FULL_TIME.format(date);
    if (time.dataset.local === "full") time.textContent = time.title;
    if (time.dataset.local === "clock") time.textContent = CLOCK_TIME.format(date);
  }
  for (const text of root.querySelectorAll("[data-time][data-pattern]")) {
    const date = new Date(text.getAttribute("data-time") ?? "");
    if (Number.isNaN(date.getTime())) continue;
    text.textContent = (text.getAttribute("data-pattern") ?? "")
      .replace("{full}", FULL_TIME.format(date))
      .replace("{day}", WEEKDAY.format(date))
      .replace("{clock}", CLOCK_TIME.format(date));
  }
}

/**
 * Returns the first match, which must exist and be of the given type.
 * @template {Element} T
 * @param {ParentNode} root
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
export function find(root, selector, type) {
  const found = root.querySelector(selector);
  if (!(found instanceof type)) throw new Error(`missing element ${selector}`);
  return found;
}

/**
 * Creates an element that contains plain text.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {string} [className]
 * @param {string} [text]
 * @returns {HTMLElementTagNameMap[K]}
 */
export function element(tag, className = "", text = "") {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.textContent = text;
  return created;
}

/**
 * Handles an event on all present and future elements that match `selector`.
 * @template {keyof DocumentEventMap} K
 * @param {K} type
 * @param {string} selector
 * @param {(target: HTMLElement, event: DocumentEventMap[K]) => void} handler
 * @returns {void}
 */
export function on(type, selector, handler) {
  document.addEventListener(type, (event) => {
    const target = event.target instanceof Element ? event.target.closest(selector) : null;
    if (target instanceof HTMLElement) handler(target, event);
  });
}

/** @returns {string} */
export function csrfToken() {
  return find(document, "meta[name=csrf-token]", HTMLMetaElement).content;
}

/**
 * Returns the key that every change needs besides the cookie: see session/origin_key.rs.
 * @returns {string}
 */
export function originKey() {
  return localStorage.getItem(ORIGIN_KEY_ITEM) ?? "";
}

/**
 * Copies text. The clipboard API exists only on HTTPS and loopback origins.
 * @param {string} text
 * @returns {Promise<boolean>} Whether the text was copied.
 */
export async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const focused = document.activeElement;
    const area = element("textarea", "visually-hidden", text);
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    const isCopied = document.execCommand("copy");
    area.remove();
    if (focused instanceof HTMLElement) focused.focus();
    return isCopied;
  }
}
