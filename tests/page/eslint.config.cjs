// ESLint's recommended rules for the page's modules, and the limits of the oldest supported browsers. `make eslint` pins and installs
// the packages.

const js = require("@eslint/js");
const compat = require("eslint-plugin-compat");
const esX = require("eslint-plugin-es-x");
const globals = require("globals");

// Without types, the linter cannot tell these methods of iterators from those of arrays, so it reports only evident iterators.
const iteratorRules = Object.keys(esX.rules)
	.filter((name) => name.startsWith("no-iterator-prototype-"))
	.map((name) => [`es-x/${name}`, ["error", { aggressive: false }]]);

module.exports = [
	js.configs.recommended,
	compat.configs["flat/recommended"],
	esX.configs["flat/restrict-to-es2022"],
	{
		languageOptions: { globals: globals.browser },
		settings: { browsers: ["safari 15.4", "ios_saf 15.4", "chrome 105", "firefox 121"], "es-x": { aggressive: true } },
		rules: {
			...Object.fromEntries(iteratorRules),
			// These are the differences between Safari 15.4 and ECMAScript 2022.
			"es-x/no-regexp-lookbehind-assertions": "error",
			"es-x/no-class-static-block": "error",
			"es-x/no-array-prototype-findlast-findlastindex": "off",
		},
	},
];
