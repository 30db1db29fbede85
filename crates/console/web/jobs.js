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

/** @param {JobSummary} job */
const title = (job) => `${VERBS[job.action].label}: ${job.mirror}`;

/** @param {Job} job */
function progress({ progress: step, state }) {
  const text = step ? `${number(step.done)}${step.total ? ` of ${number(step.total)}` : ''} ${step.unit}${step.detail && `: ${step.detail}`}` : 'Working…';
  return h('div', {},
    h('progress', { 'aria-label': 'Progress', max: step?.total || undefined, value: step?.total ? step.done : undefined }),
    h('p', {}, state === 'cancelling' ? 'Cancelling…' : text),
    h('p.hint', {}, 'This runs on the node. It continues if you close the tab.'));
}

/** @param {Job} job */
function details(job) {
  const outcome = job.error ? note('bad', job.error.message) : note('good', VERBS[job.action].done);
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
 * @param {() => void} [back] Returns to the options of the action.
 */
export function showJob(summary, back) {
  let latest = summary;
  const cancel = async () => {
    await call('POST', `jobs/${summary.id}/cancel`, {});
    reloadAll();
  };
  openDialog(() => {
    /** @type {import('./poll.js').Resource<Job>} */
    const job = use(`jobs/${summary.id}`, latest.endedMs === null ? 400 : Infinity);
    if (job.data && job.data.endedMs !== latest.endedMs) reloadAll();
    latest = job.data ?? latest;
    return dialogForm(summary.id, title(summary), loaded(job, details), [
      back && latest.state === 'failed' && button('Back', back, 'quiet'),
      latest.cancellable && latest.state === 'running' && button('Abort', () => void cancel()),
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
  return running.map((job) => note('info', `${title(job)} is running. `, button('Show progress', () => showJob(job), 'link')));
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
