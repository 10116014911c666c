// Paths are relative to the repository's root, from which lint.sh runs eslint.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  {
    linterOptions: { reportUnusedDisableDirectives: "error" },
    rules: {
      eqeqeq: "error",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-unused-vars": ["error", { argsIgnorePattern: "^_" }],
      "no-var": "error",
      "prefer-const": ["error", { destructuring: "all" }],
      "max-lines": ["error", 600],
      // Terminals and logs are full of control characters.
      "no-control-regex": "off",
    },
  },
  {
    files: ["src/**/*.js"],
    languageOptions: { globals: globals.browser },
    rules: {
      "no-alert": "error",
      "no-console": "error",
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({
          property,
          message: "Use textContent, or `parse` of dom.js for the agent's HTML.",
        })),
      ],
    },
  },
  { files: ["src/interface/ui/assets/js/dom.js"], rules: { "no-restricted-properties": "off" } },
  { files: ["tests/**/*.{js,mjs}"], languageOptions: { globals: globals.node } },
  {
    // Specs contain functions that run in the page, and a fixture's first parameter must be a pattern.
    files: ["tests/browser/**/*.js"],
    languageOptions: { globals: globals.browser },
    rules: { "no-empty-pattern": ["error", { allowObjectPatternsAsParameters: true }] },
  },
];
