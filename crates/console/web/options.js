// The options of an action, which fill in its request.

import { mirrorPath } from './api.js';
import { h, inputOf, redraw } from './dom.js';
import { TopicPicker } from './picker.js';
import { use } from './poll.js';
import { disclosure, loaded, table } from './widgets.js';

export class Options {
  /**
   * @param {ActionRequest} request
   * @param {import('./choices.js').Choices} choices
   */
  constructor(request, choices) {
    this.choices = choices;
    this.request = request;
    this.hasTopics = !['create', 'configure', 'deleteDrill'].includes(request.action);
    this.picker = new TopicPicker(request);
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
   * @param {'all' | 'regex' | 'consistent' | 'fence' | 'keepOffsets' | 'abortTransactions' | 'acceptRemoval' | 'acceptRepeats' | 'force'} name
   * @param {string} [hint]
   * @param {boolean} [byDefault] What applies until the user changes it.
   */
  checkbox(label, name, hint, byDefault = false) {
    const onchange = (/** @type {Event} */ event) => {
      this.request[name] = inputOf(event).checked;
      redraw();
    };
    return h('label.check', {}, h('input', { type: 'checkbox', checked: this.request[name] ?? byDefault, onchange }),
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

  removalBox() {
    return this.checkbox('Accept removal', 'acceptRemoval', "Continue although Kafka's retention or compaction can remove records or values that are still needed.");
  }

  clientField() {
    return this.field('Client properties for Kafka, if it needs TLS or SASL', 'config', 'security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512');
  }

  failbackFields() {
    return [
      this.clientField(),
      disclosure('More options',
        !this.choices.all.some((it) => it.kind === 'offsets')
          && this.checkbox('Keep offsets', 'keepOffsets', "Pad Kafka's logs, so that records keep their offsets. Unless you change it, an earlier run's choice applies."),
        this.removalBox()),
    ];
  }

  failoverFields() {
    /** @type {import('./poll.js').Resource<Policy>} */
    const policy = use(mirrorPath(this.request.mirror, 'policy'), 60_000);
    const oninput = (/** @type {Event} */ event) => {
      const { value } = inputOf(event);
      this.request.offsetGap = value === '' ? undefined : Number(value);
    };
    return disclosure('More options', loaded(policy, ({ consistent, fence }) => h('div.stack', {},
      h('p.hint', {}, "The mirror's configs apply unless you change them here."),
      this.checkbox('Consistent', 'consistent', 'Go back to the latest point at which every transaction is whole.', consistent),
      this.checkbox('Fence the source', 'fence', 'Deny writes to these topics at the source, as soon as it responds.', fence),
      h('label.field', {}, 'Offset gap',
        h('input', { type: 'number', min: 0, placeholder: 'mirror.failover.offset.gap', value: this.request.offsetGap, oninput }),
        h('span.hint', {}, 'Offsets to skip in each partition, so that new records do not get offsets that Flink or Spark have stored.')))));
  }

  promoteFields() {
    return disclosure('More options',
      this.checkbox('Fence the source', 'fence', 'Deny writes at the source with an ACL. Otherwise stop the producers yourself.', true),
      this.checkbox('Abort transactions', 'abortTransactions', "Abort the source's open transactions on these topics, except two-phase ones."),
      this.checkbox('Force', 'force', 'Continue although the readiness check fails, or groups, ACLs or configs cannot be synced.'));
  }

  /**
   * @param {string} label
   * @param {'timeMs' | 'sinceMs'} name
   */
  timeField(label, name) {
    const oninput = (/** @type {Event} */ event) => {
      this.request[name] = Date.parse(`${inputOf(event).value}Z`) || undefined;
    };
    const ms = this.request[name];
    const value = ms && new Date(ms).toJSON().slice(0, 19);
    return h('label.field', {}, label, h('input', { type: 'datetime-local', step: 1, oninput, value }));
  }

  undoFields() {
    return [
      this.timeField('Start time (UTC, optional): return what was deleted since then', 'sinceMs'),
      this.clientField(),
      disclosure('More options',
        this.checkbox('Accept repeats', 'acceptRepeats', 'Continue although groups can read records twice, or after newer ones.'),
        this.checkbox('Force', 'force', 'Repeat an abandoned undo, leave out transactions that are still open, and return accepted data of named topics since a time.'),
        this.removalBox()),
    ];
  }

  restoreFields() {
    return [
      this.timeField('Start time (UTC): also restore what was deleted since then', 'sinceMs'),
      this.timeField('End time (UTC): the last point at or before it is used', 'timeMs'),
      h('p.hint', {}, 'To get all deleted records, enter only a start time before the deletion. The copies then end now.'),
      this.field('Prefix', 'prefix', 'restore.'),
      this.field('Topic configs that replace those of that time (optional)', 'config', 'retention.ms=-1'),
      this.checkbox('Force', 'force', 'Use a point that is not exact, and leave out groups whose offsets cannot be set.'),
    ];
  }

  topicFields() {
    const oninput = (/** @type {Event} */ event) => {
      this.request.topics = inputOf(event).value.split(/\s+/).filter(Boolean);
      redraw();
    };
    return [
      this.checkbox('All topics', 'all'),
      !this.request.all && h('div.stack', {},
        h('label.field', {}, 'Topics, separated by spaces',
          h('textarea', { 'data-key': this.picker.revision, rows: 2, required: true, spellcheck: 'false', autofocus: true, oninput }, this.request.topics?.join(' ') ?? '')),
        this.checkbox('These are regular expressions', 'regex'),
        this.request.action === 'add' && !this.request.regex && this.picker.render()),
    ];
  }

  render() {
    const { action } = this.request;
    return h('div.stack', {},
      this.choices.render(),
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
      action === 'promote' && this.promoteFields(),
      action === 'failover' && this.failoverFields());
  }
}
