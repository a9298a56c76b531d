// ESLint's recommended rules for the page's modules. `make eslint` pins and installs the packages.

const js = require("@eslint/js");
const globals = require("globals");

module.exports = [js.configs.recommended, { languageOptions: { globals: globals.browser } }];
