// `make lint-scripts` runs ESLint with this file, from the root of the repository.
"use strict";

const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["test/**", "tools/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  {
    files: ["internal/node/http/console/static/*.js"],
    languageOptions: { sourceType: "script", globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];
