// The browser, and the connection to the case in tests/cases/console that runs the clusters.

import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

/** @typedef {import('playwright-core').Page} Page */

const STEP_LIMIT_MS = 120_000;
const TOTAL_LIMIT_MS = 900_000;
const DESKTOP = { width: 1280, height: 860 };
const { CHROMIUM, TARN_WORLD, TARN_CONSOLE_SCREENSHOTS, TARN_CONSOLE_LIVE_FILES } = process.env;

/** @type {{consoles: string[], source: string, password: string, home: string, truststore: string, plainAddress: string}} */
export const world = JSON.parse(TARN_WORLD);
const input = createInterface({ input: process.stdin });
const responses = input[Symbol.asyncIterator]();
// Playwright ends the browser when this process exits.
input.on('close', () => process.exit(1));
setTimeout(() => assert.fail('the scenario took too long'), TOTAL_LIMIT_MS);

/**
 * Kills a broker, or runs an operation of the Java driver.
 * @param {'kafka' | 'tarn' | 'home'} cluster
 * @param {string} operation
 * @param {object} [fields]
 */
export async function ask(cluster, operation, fields = {}) {
  console.log(JSON.stringify([cluster, operation, fields]));
  return JSON.parse((await responses.next()).value);
}

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ['--disable-gpu', '--disable-quic', '--no-proxy-server', '--ignore-certificate-errors',
    '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost'],
});

/** @type {string[]} Script errors, policy violations and requests to other hosts. */
const faults = [];
/** @type {Page[]} */
const pages = [];

/** A browser profile, with its own cookies. */
export async function newProfile() {
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: DESKTOP });
  context.setDefaultTimeout(STEP_LIMIT_MS);
  context.on('weberror', (it) => faults.push(it.error().stack));
  context.on('dialog', (it) => faults.push(`a script opened a dialog: ${it.message()}`));
  context.on('console', (it) => it.type() === 'error' && !it.text().startsWith('Failed to load resource') && faults.push(it.text()));
  context.on('request', (it) => world.consoles.some((url) => it.url().startsWith(url)) || faults.push(it.url()));
  context.on('page', (page) => pages.push(page));
  if (TARN_CONSOLE_LIVE_FILES) {
    await context.route(/\.(js|css|svg)$/, (route) => {
      const file = `../../crates/console/web${new URL(route.request().url()).pathname}`;
      return route.fulfill({ path: fileURLToPath(new URL(file, import.meta.url)) });
    });
  }
  return context;
}

/**
 * Checks that the page fits a phone, and takes screenshots if asked to.
 * @param {Page} page
 * @param {string} name
 */
export async function look(page, name) {
  const shoot = async (/** @type {string} */ layout, /** @type {'light' | 'dark'} */ colorScheme) => {
    if (!TARN_CONSOLE_SCREENSHOTS) return;
    await page.emulateMedia({ colorScheme });
    const fullPage = !(await page.getByRole('dialog').isVisible());
    await page.screenshot({ path: `${TARN_CONSOLE_SCREENSHOTS}/${name}-${layout}.png`, fullPage });
  };
  await shoot('light', 'light');
  await shoot('dark', 'dark');
  await page.setViewportSize({ width: 360, height: 720 });
  await shoot('narrow', 'light');
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, `the width of ${name}`);
  const isCutOff = await page.evaluate(() => [...document.querySelectorAll('nav a')].some((it) => it.getBoundingClientRect().right > innerWidth));
  assert.ok(!isCutOff, `the tabs of ${name}`);
  await page.setViewportSize(DESKTOP);
}

/**
 * Runs the steps in order and exits.
 * @param {(() => Promise<void>)[]} steps
 */
export async function run(steps) {
  for (const step of steps) {
    try {
      await step();
      assert.deepEqual(faults, []);
    } catch (error) {
      console.error(`Step ${step.name} failed:`, error, faults);
      const latest = pages.findLast((page) => !page.isClosed());
      if (latest) console.error(await latest.locator('body').innerText());
      process.exit(1);
    }
  }
  await browser.close();
  process.exit(0);
}
