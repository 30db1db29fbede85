// The choices that a failback leaves to the operator. No answer is preselected.

import { h, inputOf, redraw } from './dom.js';
import { worded } from './format.js';
import { commandLine } from './widgets.js';

/** @type {Record<Exclude<Choice['kind'], 'lostRecords'>, ChoiceField>} */
export const CHOICE_FIELDS = { tables: 'reconcileTables', offsets: 'keepOffsets', newTopics: 'copyNewTopics', configs: 'copyConfigs', acls: 'copyAcls' };

/** @type {Record<Choice['kind'], string>} */
const TITLES = { lostRecords: 'Lost records', tables: 'Tables', offsets: 'Offsets', newTopics: 'New topics', configs: 'Configs', acls: 'ACLs' };

export class Choices {
  /** @type {Choice[]} */
  all = [];

  /**
   * @param {ActionRequest} request
   * @param {(topics: string[]) => Child} salvageButton
   */
  constructor(request, salvageButton) {
    this.request = request;
    this.salvageButton = salvageButton;
  }

  /**
   * A plan no longer lists a choice that has an answer, but the user can still change that.
   * @param {Choice[]} open
   */
  update(open) {
    const isAnswered = (/** @type {Choice} */ { kind }) => (kind === 'lostRecords' ? this.request.skipLost?.length : this.request[CHOICE_FIELDS[kind]] !== undefined);
    this.all = [...open, ...this.all.filter((old) => isAnswered(old) && !open.some((it) => it.kind === old.kind))];
  }

  /** @param {Choice} choice */
  lostRecords({ names, answers }) {
    const skipped = this.request.skipLost ?? [];
    const giveUp = (/** @type {string} */ topic) => {
      const onchange = (/** @type {Event} */ event) => {
        this.request.skipLost = inputOf(event).checked ? [...skipped, topic] : skipped.filter((it) => it !== topic);
        redraw();
      };
      return h('label.check', {}, h('input', { type: 'checkbox', checked: skipped.includes(topic), onchange }), `Give up the lost records of ${topic}`);
    };
    return [
      answers.map(({ effect, command }) => command !== null && (command.startsWith('tarn mirror salvage ')
        ? h('div.tools', {}, `${effect}:`, this.salvageButton(names))
        : commandLine(command, `${effect}, run this command, and preview again`))),
      [...new Set([...names, ...skipped])].sort().map(giveUp),
    ];
  }

  /**
   * @param {ChoiceField} field
   * @param {Choice} choice
   */
  answers(field, { answers }) {
    return answers.map(({ effect, option }) => {
      const value = !option?.endsWith('=false');
      const onchange = () => {
        this.request[field] = value;
        redraw();
      };
      return h('label.check', {}, h('input', { type: 'radio', name: field, checked: this.request[field] === value, onchange }), effect);
    });
  }

  render() {
    return h('div.stack', {}, this.all.map((it) => h('fieldset.stack.choice', { 'data-key': it.kind },
      h('legend', {}, TITLES[it.kind]),
      h('p', {}, worded(it.problem)),
      it.kind === 'lostRecords' ? this.lostRecords(it) : this.answers(CHOICE_FIELDS[it.kind], it))));
  }
}
