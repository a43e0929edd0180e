"use strict";

module.exports = [
  require("@eslint/js").configs.recommended,
  { languageOptions: { sourceType: "commonjs", globals: require("globals").node } },
  // The browser tests pass functions to the page.
  { files: ["checked/tests/browser/**"], languageOptions: { sourceType: "module", globals: require("globals").browser } },
  {
    files: ["checked/layer1/dashboard/**"],
    languageOptions: { sourceType: "module", globals: { ...require("globals").browser, htmx: "readonly", Idiomorph: "readonly" } },
  },
];
