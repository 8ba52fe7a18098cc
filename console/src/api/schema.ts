// Written by `cargo xtask reference` from the routes of `/v1`. Do not edit.

import type { Int } from "./http";

export type AcceptedTicket = {
  authorities: Array<string>;
  expires_ms: number;
  peer: string;
};

export type AccessKeyList = {
  access_keys: Array<string>;
};

export type Acme = {
  domains?: Array<string>;
  directory?: string;
  accept_terms?: boolean;
  contact?: string;
  ca?: string;
  challenge?: "http-01" | "tls-alpn-01" | "dns-01";
  external_account?: ExternalAccount;
  profile?: string;
};

export type Activity = {
  activityArn: string;
  name: string;
  creationDate: WorkflowDate;
  encryptionConfiguration?: Record<string, unknown>;
};

export type ActivityPage = {
  activities: Array<ListedActivity>;
  unanswered: Array<SilentNode>;
  next?: string;
};

export type ActivityQueue = {
  queued: number;
  pollers: number;
  lastPollDate?: WorkflowDate;
  lastWorker?: string;
};

export type ActivityWithQueue = {
  activityArn: string;
  name: string;
  creationDate: WorkflowDate;
  queue: ActivityQueue;
  unanswered: Array<SilentNode>;
};

export type Agent = {
  port: number;
  interval?: string;
};

export type AlarmList = {
  alarms: Array<ListedAlarm>;
};

export type AlarmName = "NOSPACE" | "CORRUPT";

export type Alias = {
  stateMachineAliasArn?: string;
  name?: string;
  description?: string;
  routingConfiguration?: Array<AliasRoute>;
  creationDate?: WorkflowDate;
  updateDate?: WorkflowDate;
};

export type AliasPage = {
  stateMachineAliases?: Array<CreatedAlias>;
  next?: string;
};

export type AliasRoute = {
  stateMachineVersionArn: string | number;
  weight: number;
};

export type Answer = {
  status?: number;
  body?: string;
  file?: string;
  content_type?: string;
};

export type AssignedTask = {
  activity: number;
  taskToken: string;
  input: string;
  operationId: string;
  traceParent?: string;
  redelivered: boolean;
  code?: TaskOfBuild;
};

export type AuditEvent = "refusal" | "login" | "change" | "admin";

export type AuditPage = {
  entries: Array<AuditRow>;
  unanswered: Array<SilentNode>;
  next?: string;
};

export type AuditRow = {
  node: number;
  time_ms: number;
  event: AuditEvent;
  address?: string;
  what: string;
  user: string;
  outcome: string;
};

export type AuthStatus = {
  enabled: boolean;
  revision: Int;
};

export type Awaited = {
  kind?: string;
  severity?: Severity;
};

export type Backup = {
  time_s: number;
  revision: Int;
  name: string;
  bytes: number;
  lacking_keyspaces: number;
};

export type BackupList = {
  node?: number;
  backups: Array<Backup>;
  count: number;
  next?: string;
};

export type BasePage = {
  bases: Array<BaseRow>;
  next?: string;
};

export type BaseRow = {
  name?: string;
  name_base64?: string;
  newest?: number;
};

export type BasicAuth = {
  realm?: string;
  users?: Record<string, string>;
  file?: string;
  user_header?: string;
};

export type BatchResult = {
  status: number;
  executionArn?: string;
  startDate?: WorkflowDate;
  stopDate?: WorkflowDate;
  redriveDate?: WorkflowDate;
  error?: string;
  exception?: string;
  code?: string;
};

export type BatchResults = {
  results: Array<BatchResult>;
};

export type BatchStart = {
  machine?: string;
  name?: string;
  input?: WorkflowDocument;
  priority?: number;
  labels?: Record<string, unknown>;
  signals?: Array<Signal>;
};

export type BodyLimit = string | Int | boolean;

export type BranchInDoubt = {
  id: string;
  state: BranchState;
  reason: string;
  since: number;
  run: string;
  execution?: string;
  database?: string;
  gid?: string;
  host?: string;
  server?: string;
  xid?: Int;
  keyspace?: string;
  operations: Array<string>;
};

export type BranchList = {
  branches: Array<BranchInDoubt>;
};

export type BranchState = "undecided" | "waiting" | "mixed" | "repaired" | "unknown";

export type Broken = {
  step: number;
  claim: string;
};

export type BrokenRow = {
  lease: string;
  owner: string;
  reason: string;
  at_ms: number;
};

export type Build = {
  build: string;
  creationDate: WorkflowDate;
  lastWorkerDate: WorkflowDate;
  hasWorkers: boolean;
  current: boolean;
  running: number;
  canGo: boolean;
};

export type BuildList = {
  builds: Array<Build>;
  truncated: boolean;
};

export type CaStatus = {
  authorities: Array<string>;
  stage: "settled" | "due" | "trusting" | "issuing";
  waits_for: Array<number>;
  open_tickets: number;
};

export type CanLose = {
  nodes: number;
  keyspace: number | null;
  zones: Array<ZoneLoss>;
  cause?: string;
  advice?: string;
};

export type Certificate = {
  cert: string;
  key: string;
};

export type CertificateLine = {
  proxies: Array<string>;
  state: string;
  domains: Array<string>;
  expires: string | null;
  is_ordering: boolean;
  next_order: string | null;
  problem: string | null;
};

export type CertificateReport = {
  state: string;
  domains: Array<string>;
  expires: string | null;
  is_ordering: boolean;
  next_order: string | null;
  problem: string | null;
};

export type ChainList = {
  asked: number;
  revision: Int;
  system: Array<number>;
  has_lost_vote: boolean;
  nodes: Array<RegisteredRow>;
  chains: Array<ChainRow>;
  voters?: VotersRow;
  unfit: Array<UnfitRow>;
  detours: Array<Array<number>>;
};

export type ChainReport = {
  keyspace: number;
  wanted: number;
  least_copies: number;
  held: boolean;
  is_followed: boolean;
  prefix_len: Int;
  swami: number | null;
  condition: Condition;
  members: Array<MemberReport>;
};

export type ChainRow = {
  keyspace: number;
  wanted: number;
  least_copies: number;
  held: boolean;
  prefix_len: Int;
  members: Array<MemberRow>;
  joiner: number | null;
  is_followed: boolean;
  swami: number | null;
  own: OwnRow;
};

export type ChangedMachine = {
  definition: WorkflowDocument;
  roleArn?: string;
};

export type ClaimRow = {
  lease: string;
  fence: Int;
  shared: boolean;
  owner?: string;
  reason?: string;
  within?: string;
  since_ms?: number;
  left_ms?: number;
};

export type ClusterStatus = {
  asked: number;
  nodes: Array<NodeStatus>;
  unanswered: Array<SilentNode>;
  alarms: Array<KeyspaceAlarm>;
  parked_executions: number;
  stuck_executions: number;
  failing_machines: Array<MachineEnds>;
  unserved_queues: Array<UnservedQueue>;
  failing_triggers: Int;
  refusing_receivers: Array<string>;
  branches_in_doubt: number;
  system: Array<number>;
  system_answered: Array<number>;
  system_lost: Array<number>;
  has_majority: boolean;
  can_lose: CanLose | null;
  chains: Array<ChainReport>;
  voters?: VotersRow;
  unfit: Array<UnfitRow>;
  detours: Array<Array<number>>;
};

export type CommandOutcome = {
  command: number;
  output?: string;
  error?: string;
  cause?: string;
  signal?: string;
};

export type Comparison = {
  verdict: Verdict;
  errors: GroupDifference | null;
  refusals: GroupDifference | null;
  redirects: GroupDifference | null;
  p50_ms: GroupDifference | null;
  p99_ms: GroupDifference | null;
};

export type CompensatedOperation = {
  operationId: string;
  stateName: string;
  state: string;
};

export type Compensation = {
  status: "NONE" | "RUNNING" | "PARKED" | "COMPLETED";
  reason?: string;
  done?: number;
  total?: number;
  operations?: Array<CompensatedOperation>;
  failing?: FailingUndo;
  endsAs?: "RUNNING" | "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED";
  error?: string;
  cause?: string;
  childCount?: number;
  children?: Array<string>;
};

export type Compression = {
  encodings?: Array<"zstd" | "br" | "gzip">;
  types?: Array<string>;
  bytes_min?: Int;
};

export type Condition = "whole" | "short" | "no_spare_copy" | "growing" | "waiting" | "held";

export type Copies = {
  least: number | null;
};

export type Counts = {
  requests: Int;
  errors: Int;
  refusals: Int;
  redirects: Int;
  abandoned: Int;
  latency: Histogram;
};

export type CreatedActivity = {
  activityArn: string;
  creationDate: WorkflowDate;
};

export type CreatedAlias = {
  stateMachineAliasArn?: string;
  creationDate?: WorkflowDate;
};

export type CreatedKeyspace = {
  keyspace: number;
  ready: boolean;
  hidden?: Int;
};

export type CreatedMachine = {
  stateMachineArn: string;
  creationDate: WorkflowDate;
  diagnostics?: Array<Diagnostic>;
};

export type Daemon = "proxy" | "jlb";

export type Decided = {
  revision?: Int;
};

export type DefaultKeyspace = "chain" | "consensus";

export type DefinitionTest = {
  definition: WorkflowDocument;
  input?: WorkflowDocument;
  mocks?: WorkflowDocument;
};

export type DefinitionTestResult = {
  status: "RUNNING" | "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED";
  output?: string;
  error?: string;
  cause?: string;
  obstacle?: string;
  graph: Graph;
};

export type DefinitionToValidate = {
  definition: WorkflowDocument;
  type?: "STANDARD" | "EXPRESS";
};

export type DeletedKeys = {
  deleted: Int;
  revision: Int;
  previous?: Array<KeyRow>;
};

export type Diagnostic = {
  severity: "ERROR" | "WARNING";
  code: string;
  message: string;
  location?: string;
};

export type Diagram = {
  title: string;
  step_count: number;
  lines: Array<Line>;
  steps: Array<Step>;
  broken?: Broken;
};

export type Did = {
  put: number;
} | {
  deleted: Int;
} | {
  keys: Array<KeyRow>;
};

export type EdgeLabel = {
  text: string;
  x: number;
  y: number;
};

export type Empty = Record<string, unknown>;

export type Error = {
  error: string;
  code: string;
  exception?: string;
  revision?: Int;
  compacted?: Int;
};

export type ErrorOutput = {
  error?: string;
  cause?: string;
};

export type ErrorPage = {
  body?: string;
  file?: string;
  content_type?: string;
  intercept?: boolean;
};

export type Event = {
  time: string;
  by: number;
  number: Int;
  severity: Severity;
  kind: string;
  node?: number;
  keyspace?: string;
  source?: string;
  serial?: Int;
  service?: string;
  message: string;
  reason?: string;
};

export type EventList = {
  asked: number;
  events: Array<Event>;
  unreached: Array<number>;
  cursor: string;
};

export type Excerpt = {
  title: string;
  step_count: number;
  lines: Array<Line>;
  steps: Array<Step>;
  broken?: Broken;
  more?: number;
};

export type Exchange = {
  reports?: Array<TaskReport>;
  activities?: Array<string>;
  builds?: Array<string>;
  decisionsOnly?: boolean;
  maxTasks?: number;
  waitMillis?: number;
  workerName?: string;
};

export type ExchangeAnswer = {
  missing?: Array<number>;
  receipts: Array<string>;
  tasks: Array<AssignedTask>;
};

export type Execution = {
  executionArn: string;
  stateMachineArn: string;
  name: string;
  status: "RUNNING" | "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED";
  startDate: WorkflowDate;
  stopDate?: WorkflowDate;
  mapRunArn?: string;
  stateMachineVersionArn?: string;
  stateMachineAliasArn?: string;
  redriveCount?: number;
  redriveDate?: WorkflowDate;
  compensation?: Compensation;
  input?: string;
  output?: string;
  error?: string;
  cause?: string;
  activeStates?: Array<string>;
  testCase?: string;
  redriveStatus?: "REDRIVABLE" | "NOT_REDRIVABLE" | "REDRIVABLE_BY_MAP_RUN";
  redriveStatusReason?: string;
  labels?: Record<string, string>;
  priority?: number;
  waitsForLimit?: boolean;
  waits?: Array<WaitingTask>;
  unreadSignals?: Array<string>;
  build?: string;
  state?: string;
  traceId?: string;
  traceHeader?: string;
  inputDetails?: Record<string, unknown>;
  outputDetails?: Record<string, unknown>;
  billingDetails?: Record<string, unknown>;
};

export type ExecutionCounts = {
  stateMachines: Array<MachineCounts>;
  next?: string;
};

export type ExecutionHistory = {
  events: Array<Record<string, unknown>>;
  next?: string;
};

export type ExecutionPage = {
  executions: Array<ExecutionSummary>;
  next?: string;
};

export type ExecutionSummary = {
  executionArn: string;
  stateMachineArn: string;
  name: string;
  status: "RUNNING" | "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED";
  startDate: WorkflowDate;
  stopDate?: WorkflowDate;
  mapRunArn?: string;
  stateMachineVersionArn?: string;
  stateMachineAliasArn?: string;
  redriveCount?: number;
  redriveDate?: WorkflowDate;
  error?: string;
  labels?: Record<string, string>;
  stuck?: Stuck;
  compensation?: Compensation;
};

export type Experiment = {
  seconds: number;
  baseline: string;
  sticky: boolean;
  groups: Array<GroupLine>;
};

export type ExternalAccount = {
  id: string;
  key: string;
};

export type FailedBackup = {
  time_ms: number;
  since_ms: number;
  reason: string;
};

export type FailingUndo = {
  error: string;
  attempts: number;
};

export type FigureList = {
  asked: number;
  now_ms: number;
  interval_ms: number;
  nodes: Array<NodeFigures>;
  unanswered: Array<SilentNode>;
  cursor: string;
};

export type FleetChanged = {
  revision: Int;
};

export type FleetStatus = {
  revision: Int;
  machines: Array<JlbMachine>;
  services: Array<JlbService>;
  away: Array<string>;
  missing: Array<string>;
  problems: Array<string>;
};

export type ForwardAuth = {
  service: string;
  path?: string;
  host?: string;
  headers?: Record<string, string>;
  copy_headers?: Array<string>;
  sign_in?: string;
};

export type GrantList = {
  grants: Array<GrantRow>;
};

export type GrantRow = {
  name: string;
  resource: "keyspace" | "node" | "workflow" | "activity";
  verb: "see" | "run" | "change";
};

export type GrantedLease = {
  lease: string;
  term_ms: number;
};

export type Graph = {
  width?: number;
  height?: number;
  boxes?: Array<GraphBox>;
  edges?: Array<GraphEdge>;
  svg?: string;
  truncatedAt?: number;
};

export type GraphBox = {
  type: string;
  state?: string;
  notes?: string;
  calls?: string;
  activityArn?: string;
  x: number;
  y: number;
  width: number;
  height: number;
  mark?: "active" | "parked" | "compensated" | "failed" | "aborted" | "succeeded";
  counts?: MarkCounts;
  iterationCount?: number;
  iterations?: Array<Iteration>;
};

export type GraphEdge = {
  from?: string;
  to?: string;
  isError: boolean;
  path: string;
  label?: EdgeLabel;
  taken: number;
};

export type GroupDifference = {
  observed: number;
  low: number;
  high: number;
};

export type GroupLine = {
  name: string;
  weight: number;
  requests: Int;
  errors: Int;
  requests_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
  comparison: Comparison | null;
};

export type HeaderRule = string | boolean | {
  add: string;
} | {
  add: Array<string>;
};

export type Health = {
  kind?: "http" | "tcp" | "grpc";
  path?: string;
  host?: string;
  status?: number;
  grpc_service?: string;
  send?: string;
  expect?: string;
  command?: string;
  tls?: boolean;
  ca?: string;
  port?: number;
  interval?: string;
  timeout?: string;
  rise?: number;
  fall?: number;
};

export type HeldRow = {
  lease: string;
  fence: Int;
  key: string;
  duration_ms: number;
};

export type Histogram = {
  buckets_us: Array<[number, number]>;
  sum_us: number;
};

export type HistoryPage = {
  revision: Int;
  compacted: Int;
  changes: Array<KeyChange>;
  next?: string;
};

export type HostSettings = {
  weight?: number;
  limit?: number;
  services?: Array<string>;
};

export type HttpsRedirect = boolean | number;

export type Iteration = {
  iteration: string;
  mark: "active" | "parked" | "compensated" | "failed" | "aborted" | "succeeded";
};

export type JlbMachine = {
  address: string;
  epoch: Int;
  roles: Array<string>;
  services?: Array<string>;
  quic_server_id?: number;
  affinity?: string;
  greets?: boolean;
  away?: boolean;
  level?: number;
  has_limit?: boolean;
  draining: boolean;
  deadline_ms: number | null;
  settings: HostSettings;
  state: string;
  report: JlbReport | null;
  error: string | null;
};

export type JlbReport = {
  path: string | null;
  devices: Record<string, string>;
  path_notes: Array<string>;
  faults: Array<string>;
  revision: Int;
  setting_up: boolean;
  amendments: number;
  detours: Record<string, string>;
  silent: Array<string>;
  flows: Record<string, Int>;
  load: number | null;
  limit: number | null;
  found_limit: number | null;
  rejected: Int;
  rejections: Record<string, Int>;
  weight: number | null;
  unfit: Record<string, string>;
  announced: Array<string>;
  held: Array<string>;
  probes: Record<string, Probe>;
  resets: Int;
  claiming: Int;
  recalling: Array<string>;
  xdp_packets: Int;
  user_space_packets: Int;
  services: Record<string, JlbTraffic>;
  hosts: Record<string, JlbTraffic>;
  dropped: Record<string, Int>;
  sightings: Array<Sighting>;
};

export type JlbService = {
  service: string;
  name: string | null;
  hosts: number;
  fit_hosts: number | null;
  announced_by: number;
  held_by: Array<string>;
  probe: Probe | null;
  traffic: JlbTraffic;
};

export type JlbTraffic = {
  packets: Int;
  bytes: number;
};

export type Journal = {
  run: string;
  length: number;
  input?: string;
  decisions: Array<JournalEntry>;
};

export type JournalCommand = {
  name: string;
  input: string;
};

export type JournalEntry = {
  id: string;
  after: string;
  time: number;
  outcomes: Array<CommandOutcome>;
  cancels: Array<number>;
  commands: Array<JournalCommand>;
  more?: boolean;
};

export type KeyChange = {
  type: "put" | "delete";
  key?: string;
  key_base64?: string;
  value?: string;
  value_base64?: string;
  value_bytes?: number;
  revision: Int;
  created?: Int;
  version?: Int;
  lease?: string;
  previous?: KeyRow;
};

export type KeyCount = {
  count: Int;
};

export type KeyPage = {
  revision: Int;
  keys: Array<KeyRow>;
  next?: string;
};

export type KeyRow = {
  key?: string;
  key_base64?: string;
  value?: string;
  value_base64?: string;
  value_bytes?: number;
  revision: Int;
  created?: Int;
  version?: Int;
  lease?: string;
};

export type KeyspaceAlarm = {
  keyspace: number;
  node: Int;
  alarm: AlarmName;
};

export type KeyspaceList = {
  keyspaces: Array<KeyspaceRow>;
};

export type KeyspaceOptions = {
  name: string;
  prefix: string;
  replication: string;
  nodes?: number;
  on?: Array<number>;
  layout?: "ordered" | "hashed";
  shards?: number;
  read_quorum?: number;
  write_quorum?: number;
  hide_existing?: boolean;
};

export type KeyspaceRow = {
  keyspace: number;
  name: string;
  prefix: string;
  replication: "chain" | "consensus" | "quorum" | "gossip" | "local";
  nodes: Array<number>;
  revision: Int | null;
  wanted_nodes?: number;
  read_quorum?: number;
  write_quorum?: number;
  shard: ShardRow | null;
  moves_to?: Array<number>;
  sleeps?: boolean;
};

export type KeyspaceStatus = {
  keyspace: number;
  name: string;
  prefix: string;
  replication: "chain" | "consensus" | "quorum" | "gossip" | "local";
  nodes: Array<number>;
  revision: Int | null;
  wanted_nodes?: number;
  read_quorum?: number;
  write_quorum?: number;
  shard: ShardRow | null;
  moves_to?: Array<number>;
  sleeps?: boolean;
  keys: Int | null;
  bytes: number | null;
  quota_bytes: number | null;
  reads_per_s: number;
  writes_per_s: number;
};

export type KeyspaceStatusList = {
  keyspaces: Array<KeyspaceStatus>;
  unanswered: Array<SilentNode>;
};

export type LeasePage = {
  count: Int;
  leases: Array<LeaseRow>;
  next?: string;
};

export type LeaseRow = {
  lease: string;
  term_ms: number;
  left_ms?: number;
};

export type LeasedKey = {
  key?: string;
  key_base64?: string;
};

export type Length = {
  length: number;
};

export type LevelOfLog = "debug" | "info" | "warn" | "error";

export type Line = {
  name: string;
  about?: string;
};

export type ListedActivity = {
  activityArn: string;
  name: string;
  creationDate: WorkflowDate;
  queue: ActivityQueue;
};

export type ListedAlarm = {
  node: Int;
  alarm: AlarmName;
  keyspace?: number;
};

export type ListedMachine = {
  stateMachineArn: string;
  name: string;
  type: "STANDARD" | "EXPRESS";
  creationDate: WorkflowDate;
};

export type ListedMapRun = {
  mapRunArn?: string;
  executionArn?: string;
  stateMachineArn?: string;
  startDate?: WorkflowDate;
  stopDate?: WorkflowDate;
};

export type LiveService = {
  pending: boolean;
  name: string;
  revision: Int | null;
  settings: Service | null;
  seconds: number;
  figures: TrafficFigures;
  targets: Array<TargetLine>;
  queued: Int;
  refused: Int;
  experiment: Experiment | null;
  certificates?: Array<CertificateLine>;
  proxies: Array<ProxyLine>;
  problems: Array<string>;
  warnings?: Array<string>;
};

export type LiveServices = {
  pending: boolean;
  seconds: number;
  total: number;
  troubled: number;
  services: Array<ServiceSummary>;
  proxies: Array<ProxyDigest>;
  next?: string;
};

export type LockPage = {
  locks: Array<LockRow>;
  omitted?: Record<string, Int>;
  unreached?: Array<string>;
  next?: string;
};

export type LockRow = {
  name: string;
  holders: Array<ClaimRow>;
  waiters: Array<ClaimRow>;
  broken?: BrokenRow;
};

export type LogLevel = {
  level: LevelOfLog;
  configured: LevelOfLog;
  left_ms?: number;
};

export type Login = {
  name: string;
  password: string;
};

export type MachineCounts = {
  stateMachineArn: string;
  counts: StatusCounts;
};

export type MachineEnds = {
  machine: string;
  ended: Int;
  failed: Int;
};

export type MachinePage = {
  stateMachines: Array<ListedMachine>;
  next?: string;
};

export type MapRun = {
  mapRunArn?: string;
  executionArn?: string;
  status?: string;
  startDate?: WorkflowDate;
  stopDate?: WorkflowDate;
  maxConcurrency?: number;
  toleratedFailureCount?: number;
  toleratedFailurePercentage?: number;
  itemCounts?: Record<string, number>;
  executionCounts?: Record<string, number>;
  readerWarnings?: Array<string>;
  redriveCount?: number;
  redriveDate?: WorkflowDate;
};

export type MapRunPage = {
  mapRuns?: Array<ListedMapRun>;
  next?: string;
};

export type MarkCounts = {
  active?: number;
  parked?: number;
  compensated?: number;
  failed?: number;
  aborted?: number;
  succeeded?: number;
};

export type MemberReport = {
  node: number;
  place: "head" | "middle" | "tail" | "alone" | "joiner";
  client: string;
  wanted: string;
  acts_on?: Int;
  standing?: "member" | "joiner" | "none";
  serving?: boolean;
  lease_ms?: number;
  last?: Int;
  committed?: Int;
  round_trip_ms?: number;
  sync_ms?: number;
  trouble?: null | string;
  lag: Int | null;
};

export type MemberRow = {
  node: number;
};

export type MirrorRule = {
  to: string;
  percent?: number;
};

export type Mock = {
  result?: string;
  errorOutput?: ErrorOutput;
  fieldValidationMode?: "STRICT" | "PRESENT" | "NONE";
};

export type NamePage = {
  keys: Array<KeyRow>;
  prefixes: Array<PrefixRow>;
  next?: string;
};

export type NewAccessKey = {
  id: string;
  secret: string;
};

export type NewAlias = {
  routingConfiguration?: Array<AliasRoute>;
  description?: string;
};

export type NewBuild = {
  build: string;
  timeoutSeconds?: number;
};

export type NewDefinition = {
  definition: WorkflowDocument;
};

export type NewExecution = {
  name?: string;
  input?: WorkflowDocument;
  priority?: number;
  labels?: Record<string, unknown>;
  signals?: Array<Signal>;
};

export type NewHead = {
  node: number;
};

export type NewLease = {
  term_ms: number;
};

export type NewLock = {
  lease?: string;
  duration_ms?: number;
  shared?: boolean;
  when_cut_off?: WhenCutOff;
  owner?: string;
  reason?: string;
  within?: string;
  value?: string;
  wait_ms?: number;
};

export type NewLogLevel = {
  level: LevelOfLog;
  duration_ms?: number;
};

export type NewMachine = {
  definition: WorkflowDocument;
  type?: "STANDARD" | "EXPRESS";
  roleArn?: string;
};

export type NewPassword = {
  password: string;
};

export type NewRole = {
  name: string;
};

export type NewSchedule = {
  cron?: string;
  everySeconds?: number;
  timeZone?: string;
  overlap?: "ALLOW" | "SKIP" | "REPLACE";
  paused?: boolean;
  input?: WorkflowDocument;
};

export type NewTicket = {
  digest: string;
  ttl_ms: number;
};

export type NewTrace = {
  duration?: string;
  until?: Awaited;
};

export type NewTrigger = {
  prefix?: string;
  queueUrl?: string;
  paused?: boolean;
};

export type NewUser = {
  name: string;
  password?: string;
};

export type NewValue = {
  value: string;
};

export type NewVersion = {
  description?: string;
  revisionId?: string;
};

export type Newcomer = {
  peer: string;
  client: string;
};

export type NextStart = {
  nextDate?: WorkflowDate;
};

export type NodeAddress = {
  node: number;
  peer: string;
  client: string;
};

export type NodeFigures = {
  node: number;
  samples: Array<Sample>;
};

export type NodeList = {
  asked: number;
  health_signs: number;
  nodes: Array<NodeRow>;
  unstarted: Array<number>;
};

export type NodeRow = {
  node: number;
  name: string;
  standing: Standing;
  wanted?: "in service" | "draining" | "leaving" | "removed";
  drained?: boolean;
  incarnation: [Int, Int];
  news_ms: number;
  client?: string;
  peer?: string;
  zone?: string;
  roles?: Array<string>;
  load_per_mille?: number;
  version?: string;
};

export type NodeStatus = {
  node: number;
  place: string;
  problems: Array<string>;
  revision: Int | null;
  applied_index: Int;
  bytes: number | null;
  leases: Int | null;
  connections: number;
  memory_bytes: number;
  started_ms: number;
};

export type OpenOperation = {
  operationId: string;
  executionArn: string;
  state: string;
};

export type OperationList = {
  operations: Array<OpenOperation>;
};

export type Outliers = {
  errors?: number;
  ejection?: string;
  ejection_max?: string;
  panic_percent?: number;
};

export type OwnRow = {
  acts_on: Int;
  standing: "member" | "joiner" | "none";
  serving: boolean;
  lease_ms: number;
  last: Int;
  committed: Int;
  round_trip_ms: number;
  sync_ms: number;
  trouble: null | string;
};

export type Park = {
  reason?: string;
};

export type Parked = {
  compensation: Compensation;
};

export type Percentiles = {
  p50: number;
  p99: number;
};

export type PermissionRow = {
  access: "read" | "write" | "readwrite";
  key?: string;
  key_base64?: string;
  range_end?: string;
  range_end_base64?: string;
};

export type Places = {
  on: Array<number>;
};

export type PrefixRow = {
  prefix?: string;
  prefix_base64?: string;
  keyspace?: string;
};

export type Probe = {
  took_us: number;
  error: string | null;
};

export type ProxyDigest = {
  name: string;
  host: string;
  admin: string;
  answers: boolean;
  service_count: number;
  problem_count: number;
  problems: Array<string>;
};

export type ProxyLine = {
  name: string;
  serves: boolean;
  problems: Array<string>;
};

export type ProxyList = {
  proxies: Array<ProxyRow>;
  next?: string;
};

export type ProxyReport = {
  instance: string;
  services: Record<string, ServedReport>;
  problems: Array<string>;
};

export type ProxyRow = {
  name: string;
  host: string;
  admin: string;
  answers: boolean;
  services: Array<string>;
  problems: Array<string>;
};

export type PublishedVersion = {
  stateMachineVersionArn?: string;
  creationDate?: WorkflowDate;
};

export type Queue = {
  length_max?: number;
  wait_max?: string;
};

export type QuotaUse = {
  keyspaces: Array<string>;
  bytes: number;
};

export type RateLimit = {
  rate: string;
  burst?: number;
  by?: string;
};

export type RebalancePlan = {
  on: boolean;
  moving: Array<string>;
  shifts: Array<ShiftRow>;
  more: boolean;
  pinned: Array<string>;
};

export type Recorded = {
  recorded: number;
};

export type RecordedEvent = {
  step: number;
  time_us: number;
  by: number;
  number: Int;
  kind: string;
  message: string;
};

export type RecordedNode = {
  node: number;
  step_count: number;
  from_us: number;
  until_us: number;
  is_cut: boolean;
  clock_error_us: number;
};

export type Redirect = string | {
  to: string;
  status?: number;
};

export type Redrive = {
  clientToken?: string;
  version?: string | number;
  build?: string;
};

export type RedriveBatch = {
  executions: Array<string>;
  clientToken?: string;
  version?: string | number;
  build?: string;
};

export type Redriven = {
  redriveDate: WorkflowDate;
};

export type RegisteredBuild = {
  current: string;
  adopts: Array<string>;
};

export type RegisteredRow = {
  node: number;
  peer: string;
  client: string;
  wanted: "in service" | "draining" | "leaving";
  added: Int | null;
};

export type Relation = {
  order: StepOrder;
  messages: Array<[number, number]>;
  diagram: Diagram;
};

export type Released = LockRow | Empty;

export type Replacement = {
  header: string;
  pattern: string;
  with: string;
};

export type ReportList = {
  age_ms: number;
  reports: Record<string, ProxyReport>;
  silent: Record<string, string>;
};

export type RequestList = {
  requests: Array<TracedRequest>;
  count: number;
  next?: string;
};

export type Resharded = {
  ready: boolean;
};

export type Resolve = {
  as: Resolved;
  operations?: Array<number>;
};

export type Resolved = "commit" | "abort" | "repaired";

export type ResolvedBranch = {
  id: string;
  as: Resolved;
};

export type Retries = number;

export type Revision = {
  revision: Int;
};

export type RolePage = {
  roles: Array<RoleRow>;
  count: number;
  next?: string;
};

export type RoleRow = {
  name: string;
  permissions: Array<PermissionRow>;
  grants: Array<GrantRow>;
};

export type RoundTrip = {
  from: number;
  to: number;
  ms?: number;
  reason?: string;
};

export type RoundTripList = {
  round_trips: Array<RoundTrip>;
  unanswered: Array<SilentNode>;
};

export type Route = {
  host?: string | Array<string>;
  methods?: string | Array<string>;
  path?: string;
  pattern?: string;
  headers?: Record<string, string>;
  header_patterns?: Record<string, string>;
  cookie_patterns?: Record<string, string>;
  query?: Record<string, string>;
  to?: string;
  split?: Record<string, number>;
  rules?: Rules;
};

export type Rules = {
  redirect_to_https?: HttpsRedirect;
  allow?: Array<string>;
  deny?: Array<string>;
  rate_limit?: RateLimit;
  basic_auth?: BasicAuth;
  forward_auth?: ForwardAuth;
  skip?: Array<"allow" | "deny" | "rate_limit" | "basic_auth" | "forward_auth">;
  body_max?: BodyLimit;
  redirect?: Redirect;
  answer?: Answer;
  rewrite?: string;
  request_headers?: Record<string, HeaderRule>;
  response_headers?: Record<string, HeaderRule>;
  replace_in_response?: Array<Replacement>;
  error_pages?: Record<string, ErrorPage>;
  compress?: boolean | Compression;
  mirror?: MirrorRule;
};

export type Sample = {
  time_ms: number;
  reads_per_s: number;
  writes_per_s: number;
  refusals_per_s: number;
  read_ms?: Percentiles;
  write_ms?: Percentiles;
  sync_ms?: Percentiles;
  cpu_cores: number;
  memory_bytes: number;
};

export type ScheduleList = {
  schedules: Array<ScheduleRow>;
  unanswered: Array<SilentNode>;
};

export type SchedulePause = {
  paused: boolean;
};

export type ScheduleRow = {
  node: number;
  to: string;
  interval_ms: number;
  keep: number;
  without: Array<string>;
  newest?: Backup;
  failure?: FailedBackup;
  next_ms: number;
  duration_ms: number;
  successes: Int;
  failures: Int;
};

export type Seen = {
  machine: string;
  role: string;
  service: string;
  host: string;
  decided_by: string | null;
  revision: Int | null;
  since_ms: number | null;
};

export type Sender = {
  authentication: boolean;
  user?: string;
  roles: Array<string>;
  administrator: boolean;
  dev?: string;
  account_id?: string;
};

export type ServedReport = {
  weights: Record<string, number>;
  is_sticky: boolean;
  counters: ServiceReport;
  certificate?: CertificateReport;
};

export type Service = {
  hosts?: string | Array<string>;
  listen?: string | Array<string>;
  listen_plain?: string | Array<string>;
  protocol?: "http" | "http2" | "tcp" | "udp";
  accept_proxy_protocol?: boolean;
  tls?: Tls;
  routes?: Array<Route>;
  rules?: Rules;
  targets?: Array<string | Target>;
  election?: string;
  policy?: "round-robin" | "random" | "max-connections" | "least-connections" | "two-choices" | "hash";
  hash_by?: string;
  groups?: Record<string, number>;
  sticky?: string;
  affinity?: string;
  cookie_same_site?: "lax" | "strict" | "none";
  connections_max?: number;
  queue?: Queue;
  outliers?: Outliers;
  backups?: "all" | "first";
  slow_start?: string;
  health?: Health;
  close_on_down?: boolean;
  agent?: Agent;
  target_protocol?: "http1" | "http2";
  target_tls?: TargetTls;
  send_proxy_protocol?: "v1" | "v2";
  trusted_proxies?: Array<string>;
  client_address_header?: string;
  retries?: Retries;
  retry_statuses?: Array<number>;
  timeouts?: Timeouts;
  undecided?: Array<string>;
};

export type ServiceChanged = {
  revision: Int;
  changed: boolean;
  warnings?: Array<string>;
};

export type ServiceList = {
  services: Array<ServiceRow>;
};

export type ServiceReport = {
  targets: Array<TargetReport>;
  groups: Record<string, Counts>;
  queued: Int;
  refused_full: Int;
  refused_timed_out: Int;
  refused_no_target: Int;
  left_queue: Int;
  retries: Int;
  retries_denied: Int;
};

export type ServiceRow = {
  name: string;
  revision: Int;
  settings: Service;
  targets: Array<TargetRow>;
  problems?: Array<string>;
  warnings?: Array<string>;
};

export type ServiceSummary = {
  name: string;
  hosts: Array<string>;
  listen: Array<string>;
  protocol: string;
  routes: number;
  groups: number;
  targets: number;
  states: Record<string, number>;
  requests: Int;
  errors: Int;
  requests_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
  refused: Int;
  unavailable: boolean;
  trouble: string | null;
};

export type SettingDifference = {
  node: number;
  name: string;
  keyspace: string | null;
  file: string;
  cluster: string;
};

export type SettingRow = {
  name: string;
  keyspace: string | null;
  user?: string;
  value: string;
  source: "command" | "files" | "own file" | "default";
  used?: QuotaUse;
};

export type SettingsOverview = {
  is_shared: boolean;
  settings: Array<SettingRow>;
  differences: Array<SettingDifference>;
};

export type Severity = "info" | "warning" | "error";

export type ShardCount = {
  shards?: number;
};

export type ShardRow = {
  index: number;
  count: number;
};

export type Shards = {
  shards: number;
};

export type ShiftRow = {
  name: string;
  before: Array<number>;
  after: Array<number>;
  reason: "zones" | "share" | "crossings" | "heads";
  why: string;
};

export type ShownBranch = {
  branch: BranchInDoubt;
  decision?: "commit" | "abort";
  others: Array<BranchInDoubt>;
};

export type ShownLease = {
  lease: string;
  term_ms: number;
  left_ms?: number;
  keys: Array<LeasedKey>;
  unreached?: Array<string>;
  next?: string;
};

export type Sighting = {
  role: string;
  service: string;
  host: string;
  decided_by: string | null;
  revision: Int | null;
  since_ms: number | null;
};

export type Signal = {
  name: string;
  payload?: WorkflowDocument;
  id?: string;
};

export type Signalled = {
  repeated: boolean;
};

export type SilentNode = {
  node: number;
  reason: string;
};

export type Source = {
  daemon: Daemon;
  name: string;
};

export type Standing = "alive" | "suspected" | "dead" | "left" | "unknown";

export type StartBatch = {
  executions: Array<BatchStart>;
  machine?: string;
  input?: WorkflowDocument;
};

export type StartedExecution = {
  executionArn: string;
  startDate: WorkflowDate;
};

export type StateConfiguration = {
  retrierRetryCount?: number;
  errorCausedByState?: string;
  mapIterationFailureCount?: number;
  mapItemReaderData?: string;
};

export type StateMachine = {
  stateMachineArn: string;
  name: string;
  definition: string;
  status?: "ACTIVE" | "DELETING";
  type?: "STANDARD" | "EXPRESS";
  creationDate?: WorkflowDate;
  updateDate?: WorkflowDate;
  description?: string;
  label?: string;
  mapRunArn?: string;
  revisionId?: string;
  roleArn?: string;
  loggingConfiguration?: Record<string, unknown>;
  tracingConfiguration?: Record<string, unknown>;
  encryptionConfiguration?: Record<string, unknown>;
  variableReferences?: Record<string, unknown>;
  noWorkerSince?: WorkflowDate;
};

export type StateTest = {
  definition: WorkflowDocument;
  stateName?: string;
  input?: WorkflowDocument;
  variables?: WorkflowDocument;
  context?: WorkflowDocument;
  mock?: Mock;
  stateConfiguration?: StateConfiguration;
  inspectionLevel?: "INFO" | "DEBUG" | "TRACE";
  roleArn?: string;
};

export type StateTestResult = {
  status?: "SUCCEEDED" | "FAILED" | "RETRIABLE" | "CAUGHT_ERROR";
  output?: string;
  error?: string;
  cause?: string;
  nextState?: string;
  inspectionData?: Record<string, unknown>;
};

export type StatusCounts = {
  RUNNING?: number;
  SUCCEEDED?: number;
  FAILED?: number;
  TIMED_OUT?: number;
  ABORTED?: number;
};

export type Step = {
  number: number;
  line: number;
  kind: StepKind;
  label?: string;
  peer?: number;
  sent?: number;
  time_us?: number;
  detail?: string;
  is_heartbeat?: boolean;
  clock?: Array<number>;
};

export type StepKind = "start" | "send" | "receive" | "lose" | "alarm" | "sync" | "crash" | "note";

export type StepOrder = "before" | "after" | "concurrent" | "equal" | "unknown";

export type Stop = {
  error?: string;
  cause?: string;
};

export type StopBatch = {
  executions: Array<string>;
  error?: string;
  cause?: string;
};

export type Stopped = {
  stopDate: WorkflowDate;
};

export type Stuck = {
  reason?: string;
};

export type Submission = {
  source: Source;
  events: Array<Submitted>;
};

export type Submitted = {
  serial: Int;
  age_ms?: number;
  severity: Severity;
  kind: string;
  service?: string;
  message: string;
  reason?: string;
};

export type Switch = {
  on: boolean;
};

export type Target = {
  address: string;
  weight?: number;
  group?: string;
  connections_max?: number;
  draining?: boolean;
  backup?: boolean;
  health_port?: number;
};

export type TargetLine = {
  address: string;
  group: string;
  weight: number;
  draining: boolean;
  backup: boolean;
  fence?: Int;
  lease: string | null;
  states: Record<string, number>;
  reason: string | null;
  in_flight: Int;
  requests: Int;
  errors: Int;
  requests_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
  addresses?: Array<TargetLine>;
};

export type TargetReport = {
  address: string;
  group: string;
  weight: number;
  state: TargetState;
  reason: string;
  in_flight: Int;
  limit: Int | null;
  ejections: Int;
  counts: Counts;
  fence?: Int;
  backup?: boolean;
  addresses?: Array<TargetReport>;
};

export type TargetRow = {
  address: string;
  weight: number;
  group?: string;
  connections_max?: number;
  draining: boolean;
  backup?: boolean;
  health_port?: number;
  revision: Int;
  lease?: string;
};

export type TargetSettings = {
  weight?: number;
  group?: string;
  connections_max?: number;
  draining?: boolean;
  backup?: boolean;
  health_port?: number;
};

export type TargetState = "up" | "starting" | "unchecked" | "draining" | "standby" | "not-ready" | "ejected" | "down";

export type TargetTls = {
  ca?: string;
  cert?: string;
  key?: string;
  server_name?: string;
  unverified?: boolean;
};

export type TaskFailure = {
  taskToken: string;
  error?: string;
  cause?: string;
};

export type TaskHeartbeat = {
  taskToken: string;
};

export type TaskOfBuild = {
  kind: "decision" | "step" | "undo" | "query";
  execution: string;
  run: string;
  time: number;
  step?: string;
  command?: number;
};

export type TaskReport = {
  taskToken: string;
  output?: unknown;
  error?: string;
  cause?: string;
  decision?: WorkflowDocument;
};

export type TaskSuccess = {
  taskToken: string;
  output: WorkflowDocument;
};

export type TimeRow = {
  chip_ns: Int;
  source: string;
  unsteered_ns: Int;
  system_ns: Int;
  processor_mhz: number | null;
};

export type Timeouts = {
  connect?: string;
  request_head?: string;
  response_head?: string;
  body?: string;
  idle?: string;
  tunnel?: string;
};

export type Tls = {
  certificates?: Array<Certificate>;
  acme?: Acme;
  client_ca?: string;
  client_certificates?: "required" | "optional";
};

export type Token = {
  token: string;
};

export type TraceList = {
  traces: Array<TraceRow>;
  unanswered: Array<SilentNode>;
};

export type TraceRow = {
  id: string;
  state: TraceState;
  began: string;
  duration_us: number;
  step_count: number;
  request_count: number;
  nodes: Array<RecordedNode>;
  events: Array<RecordedEvent>;
  unanswered: Array<SilentNode>;
};

export type TraceState = "recording" | "waiting" | "done";

export type TracedRequest = {
  step: number;
  answer?: number;
  node: number;
  call: string;
  time_us: number;
  took_us?: number;
};

export type TrafficFigures = {
  requests: Int;
  errors: Int;
  requests_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
};

export type Transaction = {
  if?: Array<string>;
  then?: Array<string>;
  else?: Array<string>;
};

export type TransactionOutcome = {
  answers: Array<Did>;
  revision: Int;
  succeeded: boolean;
};

export type UnfitRow = {
  node: number;
  trouble: string;
  is_fault: boolean;
  halts: boolean;
  message: string;
};

export type UnservedQueue = {
  activity: string;
  tasks: Int;
  age_ms: number;
};

export type UpdatedAlias = {
  updateDate?: WorkflowDate;
};

export type UpdatedMachine = {
  updateDate: WorkflowDate;
  revisionId?: string;
  diagnostics?: Array<Diagnostic>;
};

export type UserPage = {
  users: Array<UserRow>;
  count: number;
  next?: string;
};

export type UserRow = {
  name: string;
  roles: Array<string>;
  has_password: boolean;
  access_keys: Array<string>;
};

export type Validation = {
  result: "OK" | "FAIL";
  diagnostics: Array<Diagnostic>;
  truncated?: boolean;
};

export type Verdict = "too-few-requests" | "no-difference-shown" | "better" | "worse";

export type VersionPage = {
  stateMachineVersions?: Array<PublishedVersion>;
  next?: string;
};

export type Visit = {
  eventId: number;
  purpose: "work" | "resolution" | "compensation" | "skip";
  map?: string;
  iteration?: string;
  mark: "active" | "parked" | "compensated" | "failed" | "aborted" | "succeeded";
  startDate: WorkflowDate;
  stopDate?: WorkflowDate;
  attempts: number;
  parameters?: string;
  submitted?: string;
  input?: string;
  output?: string;
  error?: string;
  cause?: string;
  mapRunArn?: string;
};

export type VisitPage = {
  visits: Array<Visit>;
  truncatedAt?: number;
  next?: string;
};

export type VotersRow = {
  nodes: Array<number>;
  leader: number | null;
};

export type WaitingTask = {
  state: string;
  signal?: string;
  taskToken?: string;
};

export type Way = {
  client: string;
  sightings: Array<Seen>;
  silent: Array<string>;
  answered: number;
};

export type Welcome = {
  node: number;
  is_new: boolean;
  cluster: string;
  keyed: boolean;
  has_tls: boolean;
  has_settings: boolean;
  nodes: Array<NodeAddress>;
  system: Array<number>;
  chain: Array<number>;
  default_keyspace?: DefaultKeyspace;
};

export type WhenCutOff = "release" | "block";

export type WorkflowDate = number;

export type WorkflowDocument = string | Record<string, unknown> | Array<unknown>;

export type WorkflowLimit = {
  concurrency?: number;
  rate?: number;
  periodSeconds?: number;
  key?: string;
  keyConcurrency?: number;
  keyRate?: number;
};

export type WorkflowPolicy = {
  limit?: WorkflowLimit;
  waiting: number;
  running: number;
  retention?: WorkflowRetention;
};

export type WorkflowRetention = {
  succeededSeconds?: number;
  failedSeconds?: number;
  timedOutSeconds?: number;
  abortedSeconds?: number;
};

export type WorkflowSchedule = {
  name: string;
  stateMachineArn: string;
  input: string;
  cron?: string;
  everySeconds?: number;
  timeZone?: string;
  overlap?: "SKIP" | "REPLACE";
  paused?: boolean;
  nextDate?: WorkflowDate;
};

export type WorkflowSchedules = {
  schedules: Array<WorkflowSchedule>;
};

export type WorkflowShard = {
  name: string;
  keyspace: number;
  nodes: Array<number>;
  running: Int;
};

export type WorkflowShards = {
  shards: Array<WorkflowShard>;
  spare_nodes: Array<number>;
};

export type WorkflowTrigger = {
  name: string;
  stateMachineArn: string;
  prefix?: string;
  queueUrl?: string;
  paused: boolean;
  problem?: string;
  gap?: string;
};

export type WorkflowTriggers = {
  triggers: Array<WorkflowTrigger>;
};

export type Written = {
  deleted?: Int;
  revision: Int;
  previous?: KeyRow;
};

export type WrittenVersion = {
  version: number;
};

export type ZoneLoss = {
  zone: string;
  can_lose: boolean;
  keyspace: number | null;
};
