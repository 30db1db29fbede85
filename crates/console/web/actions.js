// The dialog of an action: its options, then its preview and confirmation. jobs.js shows the rest.

import { call } from './api.js';
import { CHOICE_FIELDS, Choices } from './choices.js';
import { closeDialog, dialogForm, focusField, openDialog } from './dialog.js';
import { h, inputOf, redraw } from './dom.js';
import { failoverPreview } from './failover.js';
import { showJob } from './jobs.js';
import { Options } from './options.js';
import { report } from './reports.js';
import { VERBS } from './verbs.js';
import { button, commandLine, note, submitButton, warnings } from './widgets.js';

/** @type {Verb[]} When advised, these begin with their preview. The others may need input. */
const WITHOUT_INPUT = ['failover', 'resume', 'salvage', 'unfence'];
/** The options of an advised command that are true or false. */
const SWITCHES = /** @type {const} */ (['consistent', 'fence', 'acceptRemoval', ...Object.values(CHOICE_FIELDS)]);

class ActionDialog {
  /** @type {Plan | undefined} */
  plan;
  typed = '';
  problem = '';
  isBusy = false;

  /**
   * @param {ActionRequest} request
   * @param {ActionDialog} [parent] The failback that this action precedes.
   */
  constructor(request, parent) {
    this.request = request;
    this.parent = parent;
    this.verb = VERBS[request.action];
    this.choices = new Choices(request, (topics) => button('Salvage…', () => {
      new ActionDialog({ action: 'salvage', mirror: request.mirror, topics }, this).openPreview();
    }));
    this.options = new Options(request, this.choices);
  }

  /**
   * @template T
   * @param {string} path
   * @param {object} body
   * @returns {Promise<T | undefined>}
   */
  async post(path, body) {
    Object.assign(this, { problem: '', isBusy: true });
    redraw();
    /** @type {{data?: T, error?: import('./api.js').ApiError}} */
    const { data, error } = await call('POST', path, body);
    Object.assign(this, { problem: error?.message ?? '', isBusy: false });
    if (!error || error.choices.length > 0) this.choices.update(error?.choices ?? []);
    redraw();
    return data;
  }

  /** @param {string} [reason] Why an earlier preview no longer applies. */
  async preview(reason = '') {
    if (this.isBusy) return;
    const { all, topics, regex, ...rest } = this.request;
    const selection = !this.options.hasTopics ? {} : all ? { all } : { topics, regex };
    this.plan = await this.post('plans', { ...rest, ...selection });
    this.typed = '';
    if (this.plan) this.problem = reason;
    else focusField();
    redraw();
  }

  /** @param {Plan} plan */
  async start(plan) {
    if (this.isBusy) return;
    /** @type {Job | undefined} */
    const job = await this.post('jobs', { plan: plan.id, confirmation: this.typed });
    const { parent } = this;
    if (job) showJob(job, { edit: (error) => this.edit(error), proceed: parent && (() => parent.openPreview()) });
  }

  /** @param {JobError} error Why the job has failed. */
  edit({ kind, message, choices }) {
    if (kind === 'notConfirmed') return this.openPreview(`${message}. This is the new plan.`);
    if (choices) this.choices.update(choices);
    this.open();
  }

  /** Shows the options, with what was entered before. */
  open() {
    Object.assign(this, { plan: undefined, problem: '' });
    openDialog(() => this.render());
  }

  /** @param {string} [reason] */
  openPreview(reason) {
    this.open();
    void this.preview(reason);
  }

  /** @param {Plan} plan */
  previewStep(plan) {
    const { action } = this.request;
    const isIdle = plan.report.topics?.total === 0 && !plan.report.fences?.total && !plan.report.cutOver?.total;
    const isBlocked = isIdle || Boolean(plan.report.loss?.denied);
    const isReady = !isBlocked && (plan.confirmation === null || plan.confirmation === this.typed);
    const oninput = (/** @type {Event} */ event) => {
      this.typed = inputOf(event).value;
      redraw();
    };
    return dialogForm(plan.id, this.title(), action === 'failover' && !isIdle ? failoverPreview(plan) : [
      plan.report.verdict && h('strong', {}, plan.report.verdict.state),
      h('p', {}, this.verb.help),
      isIdle && note('info', 'There is nothing to do.'),
      warnings(plan.warnings),
      report(plan.report),
      commandLine(plan.command),
    ], [
      this.problem !== '' && note('bad', this.problem),
      plan.confirmation !== null && !isBlocked && h('label.field.confirm', {},
        h('span', {}, 'This cannot be undone. Type ', h('code', {}, plan.confirmation), ' to confirm.'),
        h('input', { oninput, autofocus: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
      button('Options', () => this.open(), 'quiet'),
      button('Cancel', this.parent ? () => this.parent?.open() : closeDialog),
      h(`button.${plan.confirmation === null ? 'primary' : 'danger'}`, { disabled: !isReady, autofocus: true }, this.verb.label),
    ], () => void this.start(plan));
  }

  title() {
    return this.request.action === 'create' ? this.verb.label : `${this.verb.label}: ${this.request.mirror}`;
  }

  render() {
    if (this.plan) return this.previewStep(this.plan);
    return dialogForm('options', this.title(), [h('p', {}, this.verb.help), this.options.render()], [
      this.problem !== '' && note('bad', this.problem),
      button('Cancel', closeDialog),
      submitButton(this.isBusy ? 'Preparing the preview…' : 'Preview', this.isBusy),
    ], () => void this.preview());
  }
}

/**
 * @param {Verb} action
 * @param {string} mirror
 * @param {string} [style]
 * @param {Partial<ActionRequest>} [preset]
 * @param {boolean} [skipsOptions]
 */
export function actionButton(action, mirror, style = 'plain', preset = {}, skipsOptions = action === 'deleteDrill') {
  const open = () => {
    const dialog = new ActionDialog({ action, mirror, all: action !== 'add', confirmCutover: action === 'failback', ...preset });
    if (skipsOptions) dialog.openPreview();
    else dialog.open();
  };
  return button(`${VERBS[action].label}…`, open, style);
}

/**
 * The fields of a request that correspond to an advised command.
 * @param {AdvisedAction} action
 */
function presetOf({ topics, options }) {
  /** @type {Partial<ActionRequest>} */
  const preset = topics ? { all: false, topics } : {};
  for (const flag of options) {
    const [words, value] = flag.slice(2).split('=');
    const name = words.replace(/-./g, (match) => match[1].toUpperCase());
    const field = SWITCHES.find((it) => it === name);
    if (field) preset[field] = value !== 'false';
    if (name === 'set bootstrap.servers' && value !== 'HOST:PORT') preset.source = value;
    if (flag.startsWith('--skip-lost')) preset.skipLost = flag.slice('--skip-lost '.length).split(',');
  }
  return preset;
}

/**
 * The one action that the verdict advises, if the console has it.
 * The preview of its dialog stands for --dry-run.
 * @param {Mirror} mirror
 */
export function advisedButton({ mirror, verdict: { diagnosis, action, undo } }) {
  if (!action || !(action.kind in VERBS)) return null;
  // The console connects only to the mirror's source.
  if (action.options.some((flag) => flag.startsWith('--to-bootstrap-server'))) return null;
  const verb = /** @type {Verb} */ (action.kind);
  const preset = diagnosis === 'deletion' && undo ? { all: false, topics: undo.topics, sinceMs: undo.sinceMs ?? undefined } : presetOf(action);
  return actionButton(verb, mirror, verb === 'failover' ? 'danger' : 'primary', preset, WITHOUT_INPUT.includes(verb));
}
