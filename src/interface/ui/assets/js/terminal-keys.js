// Translates keys and pasted text to what xterm sends.

/** @type {Record<string, string>} Final letters of the cursor keys and of F1 to F4. */
const LETTERS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F", F1: "P", F2: "Q", F3: "R", F4: "S" };
/** @type {Record<string, number>} */
const NUMBERS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21, F11: 23, F12: 24 };
/** @type {Record<string, string>} */
const CONTROLS = { Enter: "\r", Tab: "\t", Escape: "\x1b", Backspace: "\x7f" };
/** @type {Record<string, string>} Keys that send a control character with Ctrl, other than `@` to `_`. */
const CTRL_ALIASES = { " ": "\0", 2: "\0", 3: "\x1b", 4: "\x1c", 5: "\x1d", 6: "\x1e", 7: "\x1f", 8: "\x7f", "/": "\x1f", "?": "\x7f" };

/** @typedef {{ key: string, ctrlKey?: boolean, altKey?: boolean, shiftKey?: boolean }} Key */
/** @typedef {{ applicationKeys: boolean, bracketedPaste: boolean }} Modes */

/**
 * @param {Key} pressed
 * @param {Modes} modes
 * @returns {string | undefined} Nothing if the key is not for the terminal.
 */
export function encodeKey({ key, ctrlKey, altKey, shiftKey }, modes) {
  const modifiers = (shiftKey ? 1 : 0) + (altKey ? 2 : 0) + (ctrlKey ? 4 : 0);
  const letter = LETTERS[key];
  if (letter && modifiers) return `\x1b[1;${modifiers + 1}${letter}`;
  if (letter) return modes.applicationKeys || key.startsWith("F") ? `\x1bO${letter}` : `\x1b[${letter}`;
  if (NUMBERS[key]) return `\x1b[${NUMBERS[key]}${modifiers ? `;${modifiers + 1}` : ""}~`;
  let text = CONTROLS[key] ?? ([...key].length === 1 ? key : undefined);
  if (ctrlKey && key === "Backspace") text = "\b";
  else if (ctrlKey && /^[@-_a-z]$/.test(key)) text = String.fromCharCode(key.charCodeAt(0) & 0x1f);
  else if (ctrlKey) text = CONTROLS[key] ?? CTRL_ALIASES[key];
  return text !== undefined && altKey ? `\x1b${text}` : text;
}

/**
 * Removes the modifiers that only select a character, and maps shortcuts on other alphabets.
 * @param {KeyboardEvent} event
 * @returns {Key}
 */
export function normalize(event) {
  const { key, code, ctrlKey, altKey, shiftKey } = event;
  const isCharacter = [...key].length === 1;
  // Windows reports AltGr as Ctrl and Alt. On a Mac, Option selects characters.
  const isAltGr = event.getModifierState("AltGraph") || (altKey && !ctrlKey && navigator.userAgent.includes("Mac"));
  if (isCharacter && isAltGr) return { key };
  const isOtherAlphabet = isCharacter && key > "~" && (ctrlKey || altKey) && /^Key[A-Z]$/.test(code);
  return { key: isOtherAlphabet ? code.slice(3).toLowerCase() : key, ctrlKey, altKey, shiftKey };
}

/**
 * Control characters are removed, so that pasted text cannot end the brackets or press keys.
 * @param {string} text
 * @param {Modes} modes
 * @returns {string}
 */
export function encodePaste(text, modes) {
  const plain = text.replace(/\r?\n/g, "\r").replace(/[^\P{Cc}\r\t]/gu, "");
  return modes.bracketedPaste ? `\x1b[200~${plain}\x1b[201~` : plain;
}
