// The responses of the API, for the type checker. This file is not served.

type Tone = 'good' | 'warn' | 'bad' | 'info' | 'muted';
type Child = Node | string | number | false | null | undefined | Child[];
type States = Record<string, number>;
type Verb = 'create' | 'configure' | 'add' | 'pause' | 'resume' | 'verify' | 'drill' | 'deleteDrill' | 'restore' | 'undo' | 'promote' | 'failover' | 'salvage' | 'unfence' | 'failback';
type ChoiceField = 'reconcileTables' | 'keepOffsets' | 'copyNewTopics' | 'copyConfigs' | 'copyAcls';
type Stage = 'copying' | 'awaitingCutover' | 'cuttingOver' | 'mirroringAgain';
type Situation = 'empty' | 'healthy' | 'needsAttention' | 'lagging' | 'paused' | 'stalled' | 'rejected' | 'credentialsUnusable'
  | 'partlyUnreachable' | 'sourceDown' | 'failedOver' | 'splitBrain' | 'failingBack';
type CheckStatus = 'pass' | 'warn' | 'unknown' | 'fail';
type Health = 'failed' | 'stalled' | 'paused' | 'changing' | 'ok' | 'failedOver';

interface Rows<T> { total: number; rows: T[] }
interface Session { user: string | null; clusterId: string; bootstrap: string; node: number; version: string }

interface Lag {
  lagRecords: number | null;
  lagBytesEstimate: number | null;
  lagMs: number | null;
  lagUnknownSinceMs: number | null;
  lagRecordsAtLeast: number;
  throttledPartitions: number;
}

interface AdvisedAction { kind: string; command: string; topics: string[] | null; options: string[] }
interface Verdict { situation: Situation; diagnosis: string; state: string; loss: string | null; advice: string; action: AdvisedAction | null; undo?: { topics: string[]; sinceMs: number | null }; deletions?: { topic: string; undo: string; accept: string }[] }
interface Config { key: string; value: string | null }
interface Policy { consistent: boolean; fence: boolean }
interface Remedy { cluster: string; text: string; command: string | null }

interface Sample { timeMs: number; rpoMs: number | null; recordsPerSecond: number | null; status?: 'met' | 'missed' | 'unknown' | 'inactive' }
interface Series { sinceMs: number; untilMs: number; samples: Sample[]; targetMs?: number | null; }

interface ClusterStatus {
  problem: string | null;
  hasController: boolean;
  partitions: number;
  offline: number;
  underReplicated: number;
  brokers: { broker: number; address: string | null; rack: string | null; running: boolean; replicas: number; leaders: number }[];
}

interface Mirror extends Lag {
  mirror: string;
  verdict: Verdict;
  nextSteps: string[];
  sourceBootstrap: string;
  healthy: boolean;
  topics: number;
  partitions: number;
  states: States;
  healthyPartitions: number;
  offsetSum: number | null;
  trend: string | null;
  limit: string | null;
  problems: string[];
  problemCount: number;
  notices: { kind: string; item: string; text: string }[];
  noticeCount: number;
}

interface Overview { timeMs: number; refreshMs: number; unreachableBrokers: string[]; mirrors: Mirror[] }
interface Topic extends Lag { topic: string; partitions: number; states: States; health: Health; reason: string | null }

interface Partition extends Lag {
  partition: number;
  state: string;
  sourceOffset: number | null;
  destinationOffset: number | null;
  health: Health;
  reason: string | null;
}

interface CheckItem {
  id: string;
  status: CheckStatus;
  summary: string;
  remedy: string | null;
  remedies: Remedy[];
  details: string[];
  omittedDetails: number;
}

interface Check { status: CheckStatus; checkedAtMs: number; items: CheckItem[] }

interface GroupOffset {
  topic: string;
  partition: number;
  sourceOffset: number | null;
  lastKnown: boolean;
  offset: number | null;
  skippedBecause: string | null;
}

interface Group { group: string; shareGroup: boolean; skippedBecause: string | null; heldBackBy: number; equal: boolean | null; offsets: Rows<GroupOffset> }
interface Drill { prefix: string; createdMs: number; topics: Rows<string> }

interface Archive {
  retentionMs: number;
  points: number;
  firstMs: number | null;
  lastMs: number | null;
  topics: Rows<{ topic: string; partitions: number; firstMs: number | null; lastMs: number | null }>;
  brokers: { broker: number; bytes: number; discardedMs: number | null }[];
  bucket: { url: string; bytes: number; newestPointMs: number | null } | null;
  warnings: string[];
}

interface Restore {
  pointMs: number;
  sinceMs: number | null;
  bytes: number;
  partitions: Rows<{ topic: string; partition: number; startOffset: number; endOffset: number; bytes: number }>;
  groups: Rows<string>;
}

interface Undo {
  target: string;
  verified: boolean;
  topics: Rows<{ topic: string; steps: string[] }>;
  partitions: Rows<{ topic: string; partition: number; startOffset: number; endOffset: number; newStartOffset: number; records: number }>;
  groups: Rows<{ group: string; topic: string; partition: number; newOffset: number | null; readAgainMax: number; unread: number }>;
  warnings: Rows<string>;
}

interface MirrorEvent {
  timeMs: number;
  broker: number;
  kind: string;
  topic: string | null;
  partitions: Rows<number>;
  text: string;
  loss: string[] | null;
}

interface MirrorHistory { events: MirrorEvent[]; hasOlder: boolean; unreadable: number }

interface PartitionLoss {
  topic: string;
  partition: number;
  sourceEnd: number | null;
  localEnd: number | null;
  lost: number | null;
  exact: boolean;
  openTransactions: number | null;
  groups: string[];
}

interface Loss {
  lostAtLeast: number | null;
  unknownPartitions: number;
  partial: boolean;
  denied: boolean;
  summary: string[];
  warnings: Rows<string>;
  /** Those warnings that say why something is unknown. */
  notes: Rows<string>;
  offsetGap: number;
  /** The warning that new records can reuse the offsets of lost ones. */
  reuseWarning: string | null;
  partitions: Rows<PartitionLoss>;
}

interface Consistency {
  available: boolean;
  heldBecause?: string;
  pointTimeMs: number | null;
  goesBackMs: number | null;
  truncatedOffsets: number;
  partitions: Rows<{ topic: string; partition: number; offset: number; endOffset: number }>;
  tornCount: number | null;
  torn: { transactionalId: string | null; committedIn: string[]; missingIn: string[] }[];
  unmatchedCommits: number;
}

interface Truncation {
  records: number;
  partitions: Rows<{ topic: string; partition: number; firstOffset: number | null; records: number | null; reason: string }>;
}

interface Verification {
  result: string;
  batches: number;
  bytes: number;
  partitions: Rows<{
    topic: string;
    partition: number;
    result: string;
    batches: number;
    difference: { offset: number; text: string } | null;
    errorMessage: string | null;
  }>;
}

interface StateItem { kind: string; name: string; detail: string }

interface Choice {
  kind: 'lostRecords' | 'tables' | 'offsets' | 'newTopics' | 'configs' | 'acls';
  names: string[];
  problem: string;
  /** An answer is an option of the failback, or a command that precedes it. */
  answers: { effect: string; option: string | null; command: string | null }[];
}

interface Failback {
  /** The plan or the result, for people. */
  text: string;
  cutOver: boolean;
  target: string;
  verified: boolean;
  copiedRecords: number;
  remainingOffsets: number;
  kafkaOnlyRecords: number;
  created: Rows<string>;
  activeOnKafka: Rows<string>;
  changes: Rows<StateItem>;
  leftBehind: Rows<StateItem>;
  warnings: string[];
}

interface ActionReport {
  verdict?: Verdict | null;
  nextSteps?: string[];
  consistent?: boolean;
  fence?: boolean;
  fenceWarning?: string | null;
  fences?: Rows<{ topic: string; state: 'pending' | 'set' | 'impossible'; reason: string | null }>;
  salvage?: { records: number; newRecords: number };
  failback?: Failback;
  restore?: Restore;
  undo?: Undo;
  lag?: number | null;
  unset?: Rows<string>;
  configs?: Rows<string>;
  topics?: Rows<string>;
  unchanged?: Rows<string>;
  /** Those of them that reject writes until this failover. */
  cutOver?: Rows<string>;
  failed?: Rows<{ topic: string; error: string }>;
  loss?: Loss | null;
  consistency?: Consistency | null;
  truncation?: Truncation;
  verification?: Verification;
}

interface ActionRequest extends Partial<Record<ChoiceField, boolean>> {
  action: Verb;
  mirror: string;
  topics?: string[];
  regex?: boolean;
  all?: boolean;
  source?: string;
  config?: string;
  unset?: string[];
  user?: string;
  password?: string;
  skipLost?: string[];
  confirmCutover?: boolean;
  acceptRemoval?: boolean;
  prefix?: string;
  timeMs?: number;
  sinceMs?: number;
  consistent?: boolean;
  fence?: boolean;
  offsetGap?: number;
  abortTransactions?: boolean;
  acceptRepeats?: boolean;
  force?: boolean;
}

interface Plan { id: string; command: string; confirmation: string | null; warnings: string[]; report: ActionReport }

interface JobError { kind: string; message: string; choices?: Choice[] }

interface JobSummary {
  id: string;
  action: Verb;
  mirror: string;
  state: 'running' | 'cancelling' | 'succeeded' | 'failed';
  consistent: boolean;
  cancellable: boolean;
  startedMs: number;
  endedMs: number | null;
  error: JobError | null;
  /** Of a failback. */
  stage: Stage | null;
}

interface Job extends JobSummary {
  command: string;
  report: ActionReport | null;
  progress: { unit: string; done: number; total: number; detail: string } | null;
  phases: { phase: string; text: string; elapsedMs: number; hasProblem: boolean; late: Rows<{ topic: string; partition: number; first: number; last: number }> | null }[];
  warnings: string[];
}
