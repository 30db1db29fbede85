// Run from the root of the repository, by bin/test.sh lint.

import js from '@eslint/js';
import globals from 'globals';

const HTML_SINKS = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe'];

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: 'error',
      'no-eval': 'error',
      'no-var': 'error',
      'prefer-const': 'error',
      'max-lines-per-function': ['error', 70],
      'no-restricted-properties': ['error', ...HTML_SINKS.map((property) => ({ property }))],
    },
  },
  { files: ['crates/console/web/*.js'], languageOptions: { globals: globals.browser } },
  // The tests pass functions to the browser.
  { files: ['tests/console/*.js'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
