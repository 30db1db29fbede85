// The dialog of an action: its options, then its preview and confirmation. jobs.js shows the rest.

import { call, mirrorPath } from './api.js';
import { closeDialog, dialogForm, openDialog } from './dialog.js';
import { h, inputOf, redraw } from './dom.js';
import { showJob } from './jobs.js';
import { use } from './poll.js';
import { report } from './reports.js';
import { VERBS } from './verbs.js';
import { verdictNote } from './verdict.js';
import { button, commandLine, loaded, note, table } from './widgets.js';

/** @type {[FailbackOption, string, string][]} */
const FAILBACK_OPTIONS = [
  ['resumeMirroring', 'Resume mirroring', 'Afterwards, truncate the copied records here and mirror the topics again.'],
  ['reconcileTables', 'Reconcile tables', "Write this cluster's value for each key of a compacted topic that differs on Kafka."],
  ['copyConfigs', 'Copy configs', 'Set the topic configs of this cluster on Kafka.'],
  ['copyAcls', 'Copy ACLs', "Make the applications' ACLs on Kafka equal to those here."],
  ['acceptRemoval', 'Accept removal', "Continue although Kafka's retention or compaction will remove copied records."],
];

class ActionDialog {
  /** @type {Plan | undefined} */
  plan;
  typed = '';
  problem = '';
  isBusy = false;

  /** @param {ActionRequest} request */
  constructor(request) {
    this.request = request;
    this.verb = VERBS[request.action];
    this.hasTopics = !['create', 'configure', 'deleteDrill'].includes(request.action);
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
    /** @type {{data?: T, error?: Error}} */
    const { data, error } = await call('POST', path, body);
    Object.assign(this, { problem: error?.message ?? '', isBusy: false });
    redraw();
    return data;
  }

  async preview() {
    const { all, topics, regex, ...rest } = this.request;
    const selection = !this.hasTopics ? {} : all ? { all } : { topics, regex };
    this.plan = await this.post('plans', { ...rest, ...selection });
    this.typed = '';
    redraw();
  }

  /** @param {Plan} plan */
  async start(plan) {
    /** @type {Job | undefined} */
    const job = await this.post('jobs', { plan: plan.id, confirmation: this.typed });
    if (job) showJob(job, () => this.open());
  }

  /** Shows the options, with what was entered before. */
  open() {
    Object.assign(this, { plan: undefined, problem: '' });
    openDialog(() => this.render());
  }

  /**
   * @param {string} label
   * @param {'mirror' | 'source' | 'prefix' | 'config' | 'user' | 'password'} name
   * @param {string} placeholder
   */
  field(label, name, placeholder) {
    const oninput = (/** @type {Event} */ event) => {
      const { value } = inputOf(event);
      Object.assign(this.request, { [name]: (name === 'password' ? value : value.trim()) || undefined });
    };
    const [value, common] = [this.request[name], { placeholder, oninput, spellcheck: 'false', autocomplete: 'off' }];
    // A password stays out of the attributes.
    if (name === 'password') return h('label.field', {}, label, h('input', { type: 'password', oninput, autocomplete: 'new-password', placeholder: value ? 'As entered before' : '' }));
    return h('label.field', {}, label, name === 'config'
      ? h('textarea', { ...common, rows: 4 }, value ?? '')
      : h('input', { ...common, value, required: this.request.action === 'create', autofocus: name === 'mirror' }));
  }

  /**
   * @param {string} label
   * @param {'all' | 'regex' | 'consistent' | 'force'} name
   * @param {string} [hint]
   */
  checkbox(label, name, hint) {
    const onchange = (/** @type {Event} */ event) => {
      this.request[name] = inputOf(event).checked;
      redraw();
    };
    return h('label.check', {}, h('input', { type: 'checkbox', checked: this.request[name], onchange }),
      h('span', {}, label, hint && h('span.hint', {}, hint)));
  }

  configureFields() {
    /** @type {import('./poll.js').Resource<{configs: Config[]}>} */
    const current = use(mirrorPath(this.request.mirror, 'configs'), 60_000);
    const oninput = (/** @type {Event} */ event) => {
      this.request.unset = inputOf(event).value.split(/\s+/).filter(Boolean);
    };
    return [
      this.field('SASL user at the source', 'user', ''),
      this.field('Its password', 'password', ''),
      this.field('Bootstrap servers of the source', 'source', ''),
      this.field('Configs to set, as in a properties file', 'config', 'mirror.groups.include=.*'),
      h('label.field', {}, 'Configs to delete, separated by spaces', h('input', { oninput, spellcheck: 'false', value: this.request.unset?.join(' ') })),
      h('details.rows', {}, h('summary', {}, 'Current configs'), loaded(current, ({ configs }) => table(configs, [
        ['Config', (it) => it.key],
        ['Value', (it) => it.value ?? '(hidden)', 'wide'],
      ]))),
    ];
  }

  failbackFields(options = FAILBACK_OPTIONS) {
    const boxes = options.map(([option, label, hint]) => {
      const onchange = (/** @type {Event} */ event) => {
        const others = this.request.options?.filter((it) => it !== option) ?? [];
        this.request.options = inputOf(event).checked ? [...others, option] : others;
      };
      return h('label.check', {}, h('input', { type: 'checkbox', checked: this.request.options?.includes(option), onchange }),
        h('span', {}, label, h('span.hint', {}, hint)));
    });
    return [boxes, this.field('Client properties for Kafka, if it needs TLS or SASL', 'config', 'security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512')];
  }

  /**
   * @param {string} label
   * @param {'timeMs' | 'sinceMs' | 'keepAfterMs'} name
   */
  timeField(label, name, required = false) {
    const oninput = (/** @type {Event} */ event) => {
      this.request[name] = Date.parse(`${inputOf(event).value}Z`) || undefined;
    };
    const ms = this.request[name];
    const value = ms && new Date(ms).toJSON().slice(0, 19);
    return h('label.field', {}, label, h('input', { type: 'datetime-local', step: 1, required, oninput, value }));
  }

  undoFields() {
    return [
      this.timeField('Return what was deleted since (UTC, optional)', 'sinceMs'),
      this.timeField('Or roll compacted topics back to (UTC)', 'timeMs'),
      this.timeField('In a rollback, keep values written after (UTC, optional)', 'keepAfterMs'),
      this.checkbox('Force', 'force', 'Repeat a finished rollback, and leave out transactions that are still open.'),
      this.failbackFields(FAILBACK_OPTIONS.filter(([option]) => option === 'acceptRemoval')),
    ];
  }

  restoreFields() {
    return [
      this.timeField('Time (UTC)', 'timeMs', true),
      this.field('Prefix', 'prefix', 'restore.'),
      this.field('Topic configs that replace those of that time (optional)', 'config', 'retention.ms=-1'),
      this.checkbox('Force', 'force', 'Leave out groups whose offsets cannot be set.'),
    ];
  }

  topicFields() {
    const oninput = (/** @type {Event} */ event) => {
      this.request.topics = inputOf(event).value.split(/\s+/).filter(Boolean);
    };
    return [
      this.checkbox('All topics', 'all'),
      !this.request.all && h('div.stack', {},
        h('label.field', {}, 'Topics, separated by spaces',
          h('textarea', { rows: 2, required: true, spellcheck: 'false', autofocus: true, oninput }, this.request.topics?.join(' ') ?? '')),
        this.checkbox('These are regular expressions', 'regex')),
    ];
  }

  fields() {
    const { action } = this.request;
    return h('fieldset.stack', { disabled: this.isBusy },
      action === 'create' && [
        this.field('Name', 'mirror', 'prod'),
        this.field('Bootstrap servers of the source', 'source', 'kafka-1:9092,kafka-2:9092'),
        this.field('More configs, as in a properties file (optional)', 'config', 'security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512'),
      ],
      action === 'configure' && this.configureFields(),
      this.hasTopics && this.topicFields(),
      action === 'failback' && this.failbackFields(),
      action === 'restore' && this.restoreFields(),
      action === 'undo' && this.undoFields(),
      action === 'drill' && this.field('Prefix', 'prefix', 'drill.'),
      action === 'drill' && this.checkbox('Force', 'force', 'Leave out groups whose offsets cannot be copied.'),
      action === 'promote' && this.checkbox('Force', 'force', 'Continue although groups, ACLs or configs cannot be synced.'),
      action === 'failover' && this.checkbox('Consistent', 'consistent', 'Go back to the latest point at which every transaction is whole.'));
  }

  /** @param {Plan} plan */
  previewStep(plan) {
    const { action, consistent } = this.request;
    const isIdle = plan.report.topics?.total === 0;
    const isBlocked = isIdle || Boolean(plan.report.loss?.denied);
    const isReady = !isBlocked && !this.isBusy && (plan.confirmation === null || plan.confirmation === this.typed);
    const oninput = (/** @type {Event} */ event) => {
      this.typed = inputOf(event).value;
      redraw();
    };
    return dialogForm(plan.id, this.title(), [
      plan.report.verdict && verdictNote(plan.report.verdict),
      h('p', {}, this.verb.help),
      isIdle && note('info', 'There is nothing to do.'),
      plan.warnings.map((text) => note('warn', text)),
      report(plan.report, action, Boolean(consistent)),
      commandLine(plan.command),
    ], [
      this.problem !== '' && note('bad', this.problem),
      plan.confirmation !== null && !isBlocked && h('label.field.confirm', {},
        h('span', {}, 'This cannot be undone. Type ', h('code', {}, plan.confirmation), ' to confirm.'),
        h('input', { oninput, autofocus: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
      button('Back', () => this.open(), 'quiet'),
      button('Cancel', closeDialog),
      h(`button.${plan.confirmation === null ? 'primary' : 'danger'}`, { disabled: !isReady, autofocus: true }, this.verb.label),
    ], () => void this.start(plan));
  }

  title() {
    return this.request.action === 'create' ? this.verb.label : `${this.verb.label}: ${this.request.mirror}`;
  }

  render() {
    if (this.plan) return this.previewStep(this.plan);
    return dialogForm('options', this.title(), [h('p', {}, this.verb.help), this.fields()], [
      this.problem !== '' && note('bad', this.problem),
      button('Cancel', closeDialog),
      h('button.primary', { disabled: this.isBusy, autofocus: true }, this.isBusy ? 'Preparing the preview…' : 'Preview'),
    ], () => void this.preview());
  }
}

/**
 * @param {Verb} action
 * @param {string} mirror
 * @param {string} [style]
 * @param {Partial<ActionRequest>} [preset]
 */
export function actionButton(action, mirror, style = 'plain', preset = {}) {
  const open = () => {
    const dialog = new ActionDialog({ action, mirror, all: action !== 'add', ...preset });
    dialog.open();
    if (action === 'deleteDrill') void dialog.preview();
  };
  return button(`${VERBS[action].label}…`, open, style);
}
