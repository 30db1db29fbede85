// Actions that are running or have ended: the dialog of one, and the list.

import { call } from './api.js';
import { closeDialog, dialogForm, openDialog } from './dialog.js';
import { h } from './dom.js';
import { failoverResult } from './failover.js';
import { capitalized, dateTime, duration, number } from './format.js';
import { reloadAll, use } from './poll.js';
import { partitionName, report } from './reports.js';
import { VERBS } from './verbs.js';
import { badge, button, commandLine, empty, icon, loaded, more, note, table, warnings } from './widgets.js';

/** @type {Record<JobSummary['state'], Tone>} */
const TONES = { running: 'info', cancelling: 'warn', succeeded: 'good', failed: 'bad' };

/** @type {Record<Stage, [Tone, string]>} What the applications must do while a failback runs. */
const STAGES = {
  copying: ['info', 'Keep the applications running on this cluster until a warning here says that the copy has caught up. Then stop them. You confirm the cutover afterwards.'],
  awaitingCutover: ['warn', 'The copy has caught up, and this cluster is quiet. Stop all applications on it, also idle producers and consumers that use assign(). From the cutover on, Tarn rejects writes.'],
  cuttingOver: ['warn', 'Tarn stops accepting writes, copies the last records and moves the groups. Keep the applications stopped.'],
  mirroringAgain: ['good', 'The groups have moved, so start the applications on Kafka. Meanwhile, Tarn becomes their standby again.'],
};

/** @param {JobSummary} job */
const awaitsCutover = (job) => job.state === 'running' && job.stage === 'awaitingCutover';

/** @param {JobSummary} job */
const title = (job) => `${VERBS[job.action].label}: ${job.mirror}`;

/** @param {Job} job */
function progress({ progress: step, state, stage }) {
  if (stage === 'awaitingCutover') return note(...STAGES[stage]);
  const text = step ? `${number(step.done)}${step.total ? ` of ${number(step.total)}` : ''} ${step.unit}${step.detail && `: ${step.detail}`}` : 'Working…';
  return h('div', {},
    stage && note(...STAGES[stage]),
    h('progress', { 'aria-label': 'Progress', max: step?.total || undefined, value: step?.total ? step.done : undefined }),
    h('p', {}, state === 'cancelling' ? 'Cancelling…' : text),
    h('p.hint', {}, 'This runs on the node. It continues if you close the tab.'));
}

/** @param {Job} job */
function details(job) {
  const outcome = job.error ? note('bad', job.error.message, job.error.choices?.map((it) => h('p', {}, it.problem))) : note('good', VERBS[job.action].done);
  return h('div.stack', {},
    h('div', { role: 'status' }, job.endedMs === null ? progress(job) : outcome),
    job.phases.length > 0 && h('ol.phases', {}, job.phases.map((it) => h('li', {},
      icon(it.hasProblem ? 'warn' : 'good'),
      h('div', {}, capitalized(it.text), it.late && it.late.total > 0 && [
        table(it.late.rows, [['Partition', partitionName, 'wide'], ['Only at the source', (row) => `${row.first}–${row.last}`, 'number']]),
        more(it.late),
      ]),
      h('span.hint', {}, duration(it.elapsedMs))))),
    job.action === 'failover' && job.report
      ? failoverResult(job, job.report)
      : [warnings(job.warnings), job.report && report(job.report), commandLine(job.command)]);
}

/**
 * @param {JobSummary} summary
 * @param {{edit: (error: JobError) => void, proceed?: () => void}} [origin] `edit` returns to the
 *   action's own dialog, and `proceed` to the failback that it precedes.
 */
export function showJob(summary, origin) {
  let latest = summary;
  const send = async (/** @type {'cancel' | 'cutover'} */ command) => {
    await call('POST', `jobs/${summary.id}/${command}`, {});
    reloadAll();
  };
  openDialog(() => {
    /** @type {import('./poll.js').Resource<Job>} */
    const job = use(`jobs/${summary.id}`, latest.endedMs === null ? 400 : Infinity);
    if (job.data && job.data.endedMs !== latest.endedMs) reloadAll();
    latest = job.data ?? latest;
    const { error, stage, state } = latest;
    if (origin && error?.kind === 'notConfirmed') queueMicrotask(() => origin.edit(error));
    // After the cutover, an abort would leave neither cluster ready for the applications.
    const canAbort = latest.cancellable && state === 'running' && stage !== 'cuttingOver' && stage !== 'mirroringAgain';
    return dialogForm(`job ${summary.id}`, title(summary), loaded(job, details), [
      origin && error && button('Back', () => origin.edit(error), 'quiet'),
      canAbort && button('Abort', () => void send('cancel')),
      awaitsCutover(latest) && button('The applications are stopped: cut over', () => void send('cutover'), 'danger'),
      origin?.proceed && state !== 'running' && button('Continue the failback', origin.proceed),
      h('button.primary', { type: 'button', autofocus: true, onclick: closeDialog }, 'Close'),
    ]);
  });
  reloadAll();
}

let hasRunning = false;

/** @returns {import('./poll.js').Resource<{jobs: JobSummary[]}>} */
export function useJobs() {
  /** @type {ReturnType<typeof useJobs>} */
  const jobs = use('jobs', hasRunning ? 1_000 : 15_000);
  const isRunning = jobs.data?.jobs.some((it) => it.endedMs === null) ?? false;
  if (isRunning !== hasRunning) reloadAll();
  hasRunning = isRunning;
  return jobs;
}

/** A banner for each running job. */
export function runningJobs() {
  const running = useJobs().data?.jobs.filter((it) => it.endedMs === null) ?? [];
  return running.map((job) => note(awaitsCutover(job) ? 'warn' : 'info',
    `${title(job)} ${awaitsCutover(job) ? 'waits until you confirm the cutover' : 'is running'}. `, button('Show progress', () => showJob(job), 'link')));
}

export function jobsPage() {
  return [
    h('div.heading', {}, h('div.title', {}, h('h1', {}, 'Jobs'), h('span.hint', {}, 'that you have started on this node'))),
    h('section.card', {}, loaded(useJobs(), ({ jobs }) => (jobs.length === 0 ? empty('No jobs.') : table(jobs, [
      ['Action', (it) => button(title(it), () => showJob(it), 'link'), 'wide'],
      ['State', (it) => badge(TONES[it.state], capitalized(it.state))],
      ['Started', (it) => dateTime(it.startedMs), 'number optional'],
      ['Duration', (it) => duration(it.endedMs === null ? null : it.endedMs - it.startedMs), 'number'],
    ])))),
  ];
}
