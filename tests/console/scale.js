// Measures a console with a large mirror, for tests/cases/console/scale.rs.

import { setTimeout as sleep } from 'node:timers/promises';
import { ask, newProfile, run, world } from './harness.js';

/** Longer than the node caches the status, so that every load is cold. */
const CACHE_MS = 11_000;
/** The page repeats its readiness check once in this time. */
const WINDOW_MS = 80_000;

/**
 * @param {string} name
 * @param {number} value
 */
const report = (name, value) => ask('tarn', 'timing', { name, value });

/**
 * @param {string} name
 * @param {() => Promise<void>} work
 */
async function timed(name, work) {
  const began = performance.now();
  await work();
  await report(name, (performance.now() - began) / 1000);
}

/**
 * Playwright's own waits poll too rarely for a measurement.
 * @param {import('playwright-core').Page} page
 * @param {string} text
 */
async function shown(page, text) {
  await page.waitForFunction((it) => document.body?.innerText.includes(it), text);
}

async function coldLoads() {
  for (let round = 0; round < 3; round++) {
    const profile = await newProfile();
    const page = await profile.newPage();
    await sleep(CACHE_MS);
    await timed('console-load-s', async () => {
      await page.goto(world.consoles[0], { waitUntil: 'commit' });
      await shown(page, 'In 100 topics');
    });
    await page.getByRole('link', { name: 'Details' }).click();
    await timed('console-topics-s', async () => {
      await page.getByRole('link', { name: /^Topics/ }).click();
      await shown(page, 'topic-00');
    });
    await profile.close();
  }
}

/** @param {() => Promise<number>} seconds The CPU time so far. */
async function cpuPercent(seconds) {
  const before = await seconds();
  await sleep(WINDOW_MS);
  return ((await seconds()) - before) * 100_000 / WINDOW_MS;
}

async function anOpenPage() {
  const ofNode = () => ask('tarn', 'cpu');
  const idle = await cpuPercent(ofNode);
  const profile = await newProfile();
  const page = await profile.newPage();
  await page.goto(world.consoles[0]);
  await shown(page, 'for a failover');
  const session = await profile.newCDPSession(page);
  await session.send('Performance.enable');
  const ofPage = async () => (await session.send('Performance.getMetrics')).metrics.find((it) => it.name === 'ProcessTime').value;
  const [node, renderer] = await Promise.all([cpuPercent(ofNode), cpuPercent(ofPage)]);
  await report('console-node-cpu-percent', node - idle);
  await report('console-page-cpu-percent', renderer);
}

await run([coldLoads, anOpenPage]);
