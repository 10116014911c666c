// Finds the words that the owner of an app should never have to read.

const JARGON = [
  /\b((?<!Nomad )jobs?(?! files?\b)|tasks?|alloc(ation)?s?|eval(uation)?s?|projects?|scheduler|MHz(?! of))\b/i,
  // An allocation's name, a digest, a command, and a role that is explained by its token. A lost server has no UI.
  /\w\.[\w-]+\[\d+\]|sha256:|(`|[Rr]un )stead (?!backup restore -all)[a-z]|[Yy]our token/,
];

/** Returns the texts of a page that have jargon. They include its closed dialogs, confirmations, toasts and labels. */
export async function jargon(page) {
  const texts = await page.evaluate(() => {
    const isRead = ({ name }) => /^(title|placeholder|aria-label|data-confirm.*)$/.test(name);
    const textsOf = (element) => [
      ...[...element.attributes].filter(isRead).map((it) => it.value),
      ...[...element.childNodes].filter((it) => it instanceof Text).map((it) => (element.matches("code") ? `\`${it.data}\`` : it.data)),
    ];
    return [document.title, ...[...document.querySelectorAll("main *, #toasts *, #menu > *, #jump input")].flatMap(textsOf)];
  });
  return [...new Set(texts.filter((text) => JARGON.some((pattern) => pattern.test(text))))];
}
