// A mirror from its creation to a failover and back, as its operators see it.

import assert from 'node:assert/strict';
import { ask, look, newProfile, run, world } from './harness.js';

/** @typedef {import('playwright-core').Page} Page */

const HOSTILE = '<img src=x onerror=alert(1)>"\'</script>';
const LONG_TOPIC = `audit.${'x'.repeat(200)}`;
const TOPICS = { orders: 3, payments: 1, clicks: 2, [LONG_TOPIC]: 1 };

/** @param {string} password */
const credentials = (password) => 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config='
  + `org.apache.kafka.common.security.plain.PlainLoginModule required username="mirror" password="${password}";`;

async function fillSource() {
  for (const [topic, partitions] of Object.entries(TOPICS)) {
    await ask('kafka', 'create_topic', { topic, partitions, configs: {} });
    await ask('kafka', 'produce', { topic, partitions, count: 60, size: 100, props: {} });
  }
  for (const group of ['billing', HOSTILE]) await ask('kafka', 'commit_offset', { group, topic: 'orders', offset: 7 });
}

// It runs during the login.
const filled = fillSource();
const ann = await newProfile();
let page = await ann.newPage();

/**
 * @param {Page | import('playwright-core').Locator} where
 * @param {string | RegExp} text
 */
const see = (where, text) => where.getByText(text).filter({ visible: true }).first().waitFor();

/**
 * @param {Page | import('playwright-core').Locator} where
 * @param {string} name
 */
const click = (where, name) => where.getByRole('button', { name, exact: true }).first().click();

/**
 * Opens the dialog of an action in the menu, which has those that are not advised.
 * @param {Page} tab
 * @param {string} label
 */
async function choose(tab, label) {
  await tab.getByText('Actions', { exact: true }).click();
  await click(tab.locator('.menu'), `${label}…`);
}

/** The label of the element that has the focus. */
const focused = () => page.evaluate(() => (document.activeElement.closest('label') ?? document.activeElement).innerText);

/** The labels of the highlighted buttons. */
const advised = () => page.locator('main button:is(.primary, .danger)').allInnerTexts();

/** @param {string} name */
const follow = (name) => page.getByRole('link', { name, exact: true }).click();

/**
 * @param {Page} tab
 * @param {string} user
 * @param {string} password
 */
async function logIn(tab, user, password = world.password) {
  await tab.getByLabel('User').fill(user);
  await tab.getByLabel('Password').fill(password);
  await click(tab, 'Log in');
}

/**
 * Returns the open dialog with its preview.
 * @param {Page} tab
 * @param {string} [topics] All if absent.
 */
async function preview(tab, topics) {
  const dialog = tab.getByRole('dialog');
  await dialog.getByLabel('All topics').setChecked(!topics);
  if (topics) await dialog.getByLabel('Topics, separated').fill(topics);
  await click(dialog, 'Preview');
  await dialog.getByRole('button', { name: 'Options' }).waitFor();
  return dialog;
}

/**
 * Starts the previewed action, waits for `outcome` and closes the dialog.
 * @param {string} label
 * @param {string} outcome
 */
async function complete(label, outcome) {
  const dialog = page.getByRole('dialog');
  await click(dialog, label);
  await see(dialog, outcome);
  await look(page, `done-${label.replace(' ', '-')}`);
  await click(dialog, 'Close');
}

/**
 * Calls the API with the cookies of a tab.
 * @param {Page} tab
 * @param {string} path
 * @param {object} [body]
 */
function api(tab, path, body) {
  return tab.evaluate(async ([path, body]) => {
    const init = body && { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
    const response = await fetch(`api/v1/${path}`, init);
    return { status: response.status, ...(await response.json()) };
  }, [path, body]);
}

/**
 * Runs an action without its dialog.
 * @param {object} request
 */
async function perform(request) {
  const plan = await api(page, 'plans', request);
  let job = await api(page, 'jobs', { plan: plan.id, confirmation: plan.confirmation });
  while (job.state === 'running') job = await page.waitForTimeout(200).then(() => api(page, `jobs/${plan.id}`));
  assert.equal(job.state, 'succeeded', JSON.stringify([plan, job]));
}

async function loginIsRequired() {
  await page.goto(world.consoles[0]);
  await logIn(page, 'ann', 'wrong');
  await see(page, 'Wrong user name or password');
  await look(page, 'login');
  for (const path of ['mirrors', 'jobs', 'mirrors/prod/history']) assert.equal((await api(page, path)).status, 401);
  const guesses = await Promise.all(Array.from({ length: 12 }, () => api(page, 'session', { user: 'guess', password: 'x' })));
  assert.deepEqual(guesses.map((it) => it.status).sort(), [...Array(10).fill(401), 429, 429]);
  await logIn(page, 'ann');
  await see(page, 'No mirrors');
  const [{ httpOnly, secure, sameSite }] = await ann.cookies();
  assert.deepEqual([httpOnly, secure, sameSite], [true, true, 'Strict']);
}

async function createAndAdd() {
  await filled;
  await click(page, 'Create mirror…');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Name').fill('prod');
  await dialog.getByLabel('Bootstrap servers').fill(world.source);
  await dialog.getByLabel('More configs').fill(credentials('wrong'));
  await look(page, 'create');
  await click(dialog, 'Preview');
  await see(dialog.getByRole('alert'), /authentication/i);
  assert.equal(await focused(), 'Name');
  await page.goBack();
  await dialog.waitFor({ state: 'hidden' });
  await page.goForward();
  assert.equal(await dialog.getByLabel('Bootstrap servers').inputValue(), world.source);
  assert.equal(await dialog.getByLabel('More configs').inputValue(), credentials('wrong'));
  await dialog.getByLabel('More configs').fill(`mirror.groups.include=.*\nmirror.archive.retention.ms=0\nmirror.failover.consistent=true\n${credentials('source-secret')}`);
  await click(dialog, 'Preview');
  await see(dialog, 'mirror.failover.consistent=true');
  await see(dialog, `tarn mirror create prod --source ${world.source} --config-file`);
  await complete('Create mirror', 'The mirror was created');
  await click(page.locator('.verdict'), 'Add topics…');
  await dialog.getByLabel('orders', { exact: true }).check();
  assert.equal(await dialog.getByLabel('Topics, separated').inputValue(), 'orders');
  await click(dialog, 'Select all 4');
  await look(page, 'add');
  await click(dialog, 'Preview');
  await complete('Add topics', 'The topics are being mirrored');
  await see(page, 'Mirror prod is up to date with its source');
  await see(page, 'Ready for a failover');
  assert.deepEqual(await advised(), []);
  await look(page, 'overview');
}

async function namesStayText() {
  await follow('Details');
  await see(page, 'Checked at');
  await look(page, 'summary');
  await follow('Groups');
  await page.getByText(HOSTILE, { exact: true }).click();
  await see(page.getByRole('listitem').filter({ hasText: HOSTILE }), /^Synced$/);
  await look(page, 'groups');
  await choose(page, 'Add topics');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Topics, separated').fill('<img/src=x/onerror=alert(1)>');
  await click(dialog, 'Preview');
  await see(dialog.getByRole('alert'), '<img/src=x/onerror=alert(1)>');
  assert.equal(await page.locator('img[onerror]').count(), 0);
  await click(dialog, 'Cancel');
  assert.equal(await focused(), 'Actions');
  await page.keyboard.press('Enter');
  await page.locator('.menu[open]').waitFor();
  await page.keyboard.press('Escape');
  assert.equal(await page.locator('.menu[open]').count(), 0);
  assert.equal(await page.title(), 'Groups · prod · Tarn');
}

/** @param {string} password */
async function setPassword(password) {
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('SASL user').fill('mirror');
  await dialog.getByLabel('Its password').fill(password);
  await dialog.getByText('Current configs').click();
  await see(dialog.getByRole('row').filter({ hasText: 'sasl.jaas.config' }), '(hidden)');
  await look(page, 'edit');
  await click(dialog, 'Preview');
  await see(dialog, /tarn mirror config prod .*--config-file/);
  await complete('Edit mirror', 'The mirror was changed');
}

async function aWrongPasswordIsNoDisaster() {
  const alias = world.source.replace('localhost', '127.0.0.1');
  await choose(page, 'Edit mirror');
  await page.getByLabel('Bootstrap servers').fill(`${world.source},${alias}`);
  await click(page, 'Preview');
  await see(page.getByRole('alert'), 'Give sasl.jaas.config again');
  await setPassword('wr"ong');
  await see(page, 'The source of mirror prod is up, but the mirror cannot authenticate');
  await look(page, 'rejected');
  assert.deepEqual(await advised(), ['Edit mirror…']);
  await choose(page, 'Fail over');
  await page.getByText('More options').click();
  assert.ok(await page.getByLabel('Consistent').isChecked());
  await page.getByLabel('Consistent').uncheck();
  const dialog = await preview(page);
  await see(dialog, 'This makes 4 topics writable here.');
  await see(dialog, 'That is no reason to fail over');
  await see(dialog, 'tarn mirror promote waits for them');
  await look(page, 'needless-failover');
  await click(dialog, 'Cancel');
  await click(page, 'Edit mirror…');
  await page.getByLabel('Bootstrap servers').fill(world.source);
  await setPassword('source-secret');
  await see(page, 'Mirror prod is up to date with its source');
}

async function problemsComeFirst() {
  await follow('Topics');
  await page.getByLabel('Select payments').check();
  await click(page.getByRole('group', { name: 'Selection' }), 'Pause…');
  await click(page, 'Preview');
  await see(page, 'tarn mirror pause prod payments --bootstrap-server');
  await page.keyboard.press('Enter');
  await see(page, 'The topics are paused');
  assert.equal(await focused(), 'Close');
  await page.keyboard.press('Enter');
  await page.locator('.verdict').getByRole('button', { name: 'Resume…' }).waitFor();
  await see(page.getByRole('row').nth(1), 'Paused: new records are not copied');
  await look(page, 'topics');
  await page.getByRole('searchbox').fill('ORDER');
  await page.getByRole('link', { name: 'payments' }).waitFor({ state: 'detached' });
  await click(page, 'Select all 1');
  await see(page, '2 topics selected');
  await follow('orders');
  await see(page.getByRole('row').nth(3), /^20$/);
  await page.goBack();
  assert.equal(await page.getByRole('searchbox').inputValue(), 'ORDER');
  await click(page.locator('.verdict'), 'Resume…');
  await complete('Resume', 'being mirrored again');
}

async function verifyAndDrill() {
  await follow('Verify and drill');
  await click(page, 'Verify…');
  await preview(page);
  await complete('Verify', 'No difference.');
  await click(page, 'Your latest result');
  await see(page, /Compared .* in 7 partitions/);
  await page.keyboard.press('Escape');
  await click(page, 'Start drill…');
  await preview(page, 'orders');
  await complete('Start drill', 'The drill is ready');
  await page.getByRole('cell', { name: 'drill.', exact: true }).waitFor();
  await click(page, 'Start drill…');
  await click(page, 'Preview');
  await see(page.getByRole('alert'), 'or choose another prefix');
  await click(page, 'Cancel');
  await look(page, 'verify');
  await click(page, 'Delete drill…');
  await page.getByLabel('to confirm').fill('prod');
  await complete('Delete drill', 'The drill was deleted');
  await see(page, 'No drills');
}

async function restore() {
  await follow('Restore');
  await see(page, 'No restore points are being taken');
  await choose(page, 'Edit mirror');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Configs to set').fill('mirror.archive.retention.ms=600000\nmirror.archive.point.interval.ms=500');
  await click(dialog, 'Preview');
  await complete('Edit mirror', 'The mirror was changed');
  await click(page, 'Restore…');
  await dialog.getByLabel('All topics').setChecked(false);
  await dialog.getByLabel('Topics, separated').fill('orders');
  await dialog.getByLabel('End time').fill('2020-01-01T00:00:01');
  await click(dialog, 'Preview');
  await see(dialog, 'the available range is');
  await dialog.getByLabel('End time').fill(new Date(Date.now() + 1000).toJSON().slice(0, 19).replace(/:00$/, ''));
  await click(dialog, 'Preview');
  await see(dialog, 'restore.orders');
  await see(dialog, /tarn mirror restore prod orders/);
  await complete('Restore', 'were restored');
  await see(page, /restored to .* as restore.orders by User:ann/);
  await look(page, 'restore');
}

async function undoADeletion() {
  await ask('kafka', 'delete_records', { topic: LONG_TOPIC, before: 60 });
  await see(page, 'If it was a mistake');
  await see(page, /tarn mirror undo prod \S+ --since \S+ --dry-run/);
  await see(page, /tarn mirror accept prod \S+/);
  assert.deepEqual(await advised(), ['Undo…']);
  await look(page, 'deletion');
  await click(page, 'Restore…');
  const dialog = page.getByRole('dialog');
  assert.equal(await dialog.getByLabel('Topics, separated').inputValue(), LONG_TOPIC);
  const { undo } = (await api(page, 'mirrors')).mirrors[0].verdict;
  assert.equal(Date.parse(`${await dialog.getByLabel('Start time').inputValue()}Z`), undo.sinceMs);
  assert.equal(await dialog.getByLabel('End time').inputValue(), '');
  await click(dialog, 'Cancel');
  await click(page, 'Undo…');
  await dialog.getByLabel('Client properties').fill(credentials('source-secret'));
  await click(dialog, 'Preview');
  await see(dialog, /tarn mirror undo prod audit\.x+ --since/);
  await see(dialog, 'Append the records deleted since');
  assert.doesNotMatch(await dialog.innerText(), /Ctrl-C/);
  await look(page, 'undo');
  await dialog.getByLabel('to confirm').fill('prod');
  await complete('Undo', 'The records are back');
  assert.equal((await ask('kafka', 'offset', { topic: LONG_TOPIC, partition: 0, at: 'latest' })).offset, 120);
}

async function closeTheTabDuringAPromote() {
  await choose(page, 'Promote');
  await page.getByText('More options').click();
  await page.getByLabel('Abort transactions').check();
  const dialog = await preview(page, 'clicks');
  await see(dialog, 'tarn mirror promote prod clicks --abort-transactions');
  await look(page, 'promote');
  await dialog.getByLabel('to confirm').fill('prod');
  await click(dialog, 'Promote');
  await dialog.getByRole('button', { name: 'Close' }).waitFor();
  await page.close();
}

async function permissionsAreTheBrokers() {
  const profile = await newProfile();
  const tab = await profile.newPage();
  await tab.goto(world.consoles[0]);
  await logIn(tab, 'nobody');
  await see(tab, 'no mirror that you are allowed to describe');
  for (const path of ['check', 'groups', 'history', 'topics', 'drills', 'source-topics', 'samples', 'report']) {
    const { status } = await api(tab, `mirrors/prod/${path}`);
    assert.ok([403, 404].includes(status), `${path}: ${status}`);
  }
  assert.equal((await api(tab, 'plans', { action: 'failover', mirror: 'prod', all: true })).status, 403);
  const cookies = await profile.cookies();
  await click(tab, 'Log out');
  await see(tab, 'Log in to Tarn');
  await profile.addCookies(cookies);
  assert.equal((await api(tab, 'mirrors')).status, 401);

  await logIn(tab, '<b>viewer</b>');
  await see(tab, '<b>viewer</b>');
  assert.deepEqual((await api(tab, 'jobs')).jobs, []);
  await choose(tab, 'Fail over');
  await tab.getByText('More options').click();
  await tab.getByLabel('Consistent').uncheck();
  const dialog = await preview(tab, 'orders');
  await see(dialog, 'You lack the ALTER permission on mirror prod');
  assert.ok(await dialog.getByRole('button', { name: 'Fail over', exact: true }).isDisabled());
  const plan = await api(tab, 'plans', { action: 'failover', mirror: 'prod', topics: ['orders'], consistent: false });
  await api(tab, 'jobs', { plan: plan.id, confirmation: 'prod' });
  await look(tab, 'denied');
  await tab.goto(`${world.consoles[0]}#/jobs`);
  await tab.reload();
  await click(tab, 'Fail over: prod');
  await see(tab.getByRole('dialog').getByRole('alert'), /authoriz/i);
  assert.deepEqual((await api(tab, 'mirrors/prod/topics?search=orders')).rows[0].states, { MIRRORING: 3 });
  await profile.close();
}

async function thePromoteHasCompleted() {
  page = await ann.newPage();
  await page.goto(`${world.consoles[0]}#/jobs`);
  await see(page.getByRole('row').filter({ hasText: 'Promote: prod' }), 'Succeeded');
  await look(page, 'jobs');
  await click(page, 'Promote: prod');
  await see(page, 'The topics were promoted');
  await look(page, 'promoted');
  await click(page, 'Close');
  await follow('Mirrors');
  await see(page, '2 failed over');
}

async function aNewTabShowsTheHistory() {
  const chart = page.getByRole('img', { name: 'RPO' });
  await see(page, 'target 60 s');
  await chart.locator('.line[d^=M]').waitFor({ state: 'attached' });
  const [quarter] = await Promise.all([page.waitForResponse(/samples\?rangeMs=7776000000/), click(page, '90 days')]);
  assert.ok((await quarter.json()).samples.some((sample) => sample.rpoMs !== null));
  await look(page, 'quarter');
  await click(page, 'Live');
  await page.getByText('target 60 s').waitFor({ state: 'detached' });
  await chart.locator('.unknown').waitFor();
  const [report] = await Promise.all([ann.waitForEvent('page'), follow('Report')]);
  await see(report.locator('h1'), 'prod');
  for (const name of ['Recovery point', 'Outages', 'Drills', 'Verifications', 'Restorable times']) await see(report.locator('h2'), name);
  await report.locator('svg#rpo').waitFor();
  assert.equal(await report.locator('script').count(), 0);
  assert.equal(await report.locator('.figures').first().evaluate((element) => getComputedStyle(element).display), 'grid');
  await look(report, 'report');
  await report.close();
}

async function theSourceAndThisNodeDie() {
  // The failover loses these records.
  await perform({ action: 'pause', mirror: 'prod', topics: ['payments'] });
  await ask('kafka', 'produce', { topic: 'payments', partitions: 1, count: 2, size: 10, props: {} });
  await ask('kafka', 'kill');
  await see(page, 'The source of mirror prod has been unreachable since');
  await ask('tarn', 'kill', { node: 1 });
  await see(page, 'This page is stale');
  await look(page, 'stale');
  await page.goto(world.consoles[1]);
  await logIn(page, 'ann');
  await follow('Brokers');
  await see(page.getByRole('row').nth(1), 'Down');
  await see(page.getByRole('row').nth(2), 'Running');
  await look(page, 'brokers');
  await follow('Mirrors');
  await page.locator('.more:not([open])').getByText('Brokers that are down: 1').first().waitFor({ state: 'attached' });
  await see(page, /would lose .*whatever the source accepted after/);
  await see(page, /^tarn mirror failover prod --all$/);
  assert.deepEqual(await advised(), ['Fail over…']);
  await look(page, 'disaster');
}

async function failOver() {
  await click(page, 'Fail over…');
  const dialog = page.getByRole('dialog');
  await see(dialog, `Cluster ${(await api(page, 'session')).clusterId} at localhost:`);
  await see(dialog, 'This makes 3 topics writable here.');
  assert.equal(await dialog.locator('.loss').count(), 1);
  assert.ok(await dialog.locator('.note').count() <= 1);
  await see(dialog.locator('.note'), 'No offset gap is set, and none can be added after the failover.');
  assert.doesNotMatch(await dialog.locator('.note').innerText(), /The source did not respond/);
  await look(page, 'failover');
  await click(dialog, 'Options');
  await dialog.getByText('More options').click();
  await dialog.getByLabel('Offset gap').fill('10');
  await look(page, 'failover-options');
  await click(dialog, 'Preview');
  await see(dialog.locator('.note'), 'Each partition skips 10 offsets. The gap cannot be changed');
  await dialog.getByText(/^Details/).click();
  await see(dialog, /tarn mirror failover prod --all .*--offset-gap 10/);
  const confirm = dialog.getByRole('button', { name: 'Fail over', exact: true });
  await dialog.getByLabel('to confirm').fill('pro');
  assert.ok(await confirm.isDisabled());
  await dialog.getByLabel('to confirm').fill('prod');
  await look(page, 'failover-details');
  await complete('Fail over', 'The topics have failed over');
  await see(page, 'Mirror prod has failed over, and its topics accept writes');
  await see(page.locator('.verdict'), /The failover (may have )?lost/);
  await ask('tarn', 'produce', { topic: 'orders', partitions: 3, count: 3, size: 10, props: {} });
  assert.equal((await ask('tarn', 'offset', { topic: 'orders', partition: 0, at: 'latest' })).offset, 31);
  await ask('tarn', 'create_topic', { topic: 'local', partitions: 1, configs: {} });
  for (const topic of ['local', 'payments']) await ask('tarn', 'produce', { topic, partitions: 1, count: 1, size: 10, props: {} });
  await ask('tarn', 'commit_offset', { group: 'billing', topic: 'payments', offset: 71 });
  await Promise.all([ask('kafka', 'restart'), readStepsAndHistory()]);
}

async function readStepsAndHistory() {
  await follow('Details');
  await see(page, /Restart the applications with bootstrap.servers=.* or localhost:\d+.* \(listener USERS\)/);
  await look(page, 'failed-over');
  await follow('History');
  await page.getByLabel('Kind of events').selectOption('Commands');
  await see(page, 'remove by User:ann');
  await look(page, 'history');
  assert.doesNotMatch(JSON.stringify(await api(page, 'mirrors/prod/history?limit=1000')), /source-secret/);
}

async function answerTheChoices() {
  await page.locator('.verdict').getByRole('button', { name: 'Salvage…' }).waitFor();
  await choose(page, 'Fail back');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Client properties for Kafka').fill(credentials('source-secret'));
  await click(dialog, 'Preview');
  await see(dialog.getByRole('alert'), '3 choices are open');
  await see(dialog, 'tarn mirror truncated export prod payments --salvaged --to-topic payments');
  assert.equal(await dialog.locator('.choice input').count(), 5);
  assert.equal(await dialog.locator('.choice input:checked').count(), 0);
  await look(page, 'failback-choices');
  await click(dialog, 'Salvage…');
  await click(dialog, 'Salvage');
  await see(dialog, 'Found 2 records that the failover lost');
  await click(dialog, 'Continue the failback');
  await see(dialog.getByRole('alert'), '3 choices are open');
  assert.equal(await dialog.getByRole('button', { name: 'Salvage…' }).count(), 0);
  for (const answer of ['Give up the lost records of payments', 'To keep the offsets', 'To leave them on Tarn']) await dialog.getByLabel(answer).check();
  await click(dialog, 'Preview');
  await see(dialog, 'tarn mirror failback prod --all --keep-offsets --copy-new-topics=false --skip-lost payments --to-command-config');
  await see(dialog, 'Append up to 4 records');
  assert.doesNotMatch(await dialog.innerText(), /Ctrl-C|--full|--dry-run/);
}

async function failBack() {
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('to confirm').fill('prod');
  await look(page, 'failback');
  await click(dialog, 'Fail back');
  await see(dialog, 'From the cutover on, Tarn rejects writes');
  await dialog.getByRole('button', { name: 'Abort' }).waitFor();
  await look(page, 'cutover');
  await click(dialog, 'Close');
  await see(page, 'waits until you confirm the cutover');
  await click(page, 'Show progress');
  await click(dialog, 'The applications are stopped: cut over');
  await see(dialog, 'Start the applications on Kafka now');
  await see(dialog, 'Copied and verified 4 records');
  await see(dialog, 'The failback is complete');
  await look(page, 'failed-back');
  await click(dialog, 'Close');
  await see(page, 'Mirror prod is up to date with its source');
  assert.equal((await ask('kafka', 'offset', { topic: 'orders', partition: 0, at: 'latest' })).offset, 31);
}

async function aSourceThatIsTarnIsBackBeforeTheConfirmation() {
  await ask('home', 'create_topic', { topic: 'ledger', partitions: 1, configs: {} });
  const config = `security.protocol=SSL\n${world.truststore}mirror.metadata.refresh.interval.ms=1000`;
  await perform({ action: 'create', mirror: 'home', source: world.home, config });
  await perform({ action: 'add', mirror: 'home', all: true });
  await page.goto(`${world.consoles[1]}#/mirrors/home`);
  await see(page, 'Mirror home is up to date');
  await ask('home', 'kill');
  await click(page.locator('.verdict'), 'Fail over…');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('to confirm').fill('home');
  await ask('home', 'restart');
  await see(page, 'Mirror home is up to date');
  await click(dialog, 'Fail over');
  await see(dialog, 'This is the new plan');
  await see(dialog, '(a split brain)');
  await dialog.getByLabel('to confirm').fill('home');
  await complete('Fail over', 'The topics have failed over');
}

async function aReverseMirrorReturnsTheTopic() {
  await ask('tarn', 'produce', { topic: 'ledger', partitions: 1, count: 2, size: 10, props: {} });
  await see(page, `tarn mirror create back --source localhost:`);
  assert.doesNotMatch(await page.locator('main').textContent(), /HOST:PORT|return to Kafka|Fail back/);
  await ask('home', 'run', { line: `create back --source ${world.plainAddress} --set mirror.acl.sync.enable=false` });
  await ask('home', 'run', { line: 'add back ledger --yes' });
  await see(page, 'promote the topics there');
  assert.deepEqual(await advised(), []);
  await ask('home', 'run', { line: 'promote back ledger --yes --force --quiet-period 200ms' });
  await click(page.locator('.verdict'), 'Add topics…');
  await click(page, 'Preview');
  await page.getByLabel('to confirm').fill('home');
  await complete('Add topics', 'The topics are being mirrored');
  await see(page, 'Mirror home is up to date');
  assert.equal((await ask('home', 'offset', { topic: 'ledger', partition: 0, at: 'latest' })).offset, 2);
}

await run([
  loginIsRequired, createAndAdd, namesStayText, aWrongPasswordIsNoDisaster, problemsComeFirst, verifyAndDrill, restore, undoADeletion,
  closeTheTabDuringAPromote, permissionsAreTheBrokers, thePromoteHasCompleted, aNewTabShowsTheHistory, theSourceAndThisNodeDie, failOver,
  answerTheChoices, failBack, aSourceThatIsTarnIsBackBeforeTheConfirmation, aReverseMirrorReturnsTheTopic,
]);
