import js from "@eslint/js";
import globals from "globals";

// What strangers send is shown in the page, so nothing may turn text into markup or code.
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe", "srcdoc"];

export default [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ["error", "smart"],
      "max-lines": ["error", 500],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-restricted-properties": ["error", ...markup.map((property) => ({ property }))],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  {
    files: ["tests/page/**", "tests/specification/**", "src/web/bundle.js"],
    languageOptions: { globals: globals.node },
  },
];
