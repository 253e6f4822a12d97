/**
 * Service and session definitions without the node runtime. Import this in a file that servers and clients
 * share, so that it loads and type-checks without the rest of mycnet.
 * @module
 */
export type {
  ByteRange,
  CallContext,
  CallOptions,
  Client,
  ClientOptions,
  ErrorSchemas,
  FileContext,
  FileDescription,
  Handler,
  HandlerLog,
  Handlers,
  MethodDefinition,
  Methods,
  Middleware,
  MiddlewareCall,
  ReadyOptions,
  RouteOptions,
  RoutingRule,
  ServeOptions,
  ServiceDefinition,
  ServiceListing,
  Serving,
  StreamMethod,
  UnaryMethod,
  UploadContext,
} from "./core/contracts/services.ts";
export type { Authorize, GatewayRequest } from "./core/contracts/authorize.ts";
export type { AuthenticatedClient } from "./core/contracts/gateway.ts";
export type {
  DeleteSessionOptions,
  HostSessionOptions,
  IndexedSessions,
  IndexFields,
  IndexPage,
  IndexPageOptions,
  IndexQuery,
  IndexWatchOptions,
  PartitionedSessions,
  RepeatingSessionTimer,
  SessionCallOptions,
  SessionClient,
  SessionCollection,
  SessionContext,
  SessionDefinition,
  SessionEntry,
  SessionEvent,
  SessionHandlers,
  SessionJobs,
  SessionListOptions,
  SessionMethods,
  SessionPartition,
  SessionQueryOptions,
  SessionRuns,
  SessionsOf,
  SessionTimer,
  SubscribeInput,
} from "./core/contracts/sessions.ts";
export type {
  ChangeCause,
  ChangeHandler,
  FollowContext,
  FollowOptions,
  HistoryEntry,
  RevertOptions,
  SessionChange,
  SessionHistory,
  UndoOptions,
  UndoReport,
} from "./core/contracts/session_history.ts";
export type {
  SessionBulk,
  SessionBulkOptions,
  SessionBulkReport,
  SessionSelection,
} from "./core/contracts/session_bulk.ts";
export type {
  AnyOf,
  IndexConditions,
  IndexDefinition,
  IndexRange,
  IndexValue,
  SessionIndexes,
} from "./core/contracts/session_indexes.ts";
export type {
  AnyTable,
  RecordChanges,
  RecordsOf,
  RecordWatches,
  TableDefinition,
  TableHandlers,
  TableMethods,
  TableOf,
  TableParts,
  TableReadOptions,
  TableRecords,
} from "./core/contracts/tables.ts";
export type {
  AddedJob,
  AddOptions,
  BulkJobOptions,
  JobContext,
  JobHandler,
  JobInfo,
  JobInput,
  JobLimits,
  JobOptions,
  JobResult,
  JobState,
  QueueClient,
  QueueDefinition,
  QueueParts,
  QueueStatus,
  WorkOptions,
} from "./core/contracts/queues.ts";
export type {
  AbortOptions,
  BulkRunOptions,
  HostWorkflowOptions,
  ReceivedSignal,
  RunClient,
  RunCollection,
  RunInfo,
  RunSender,
  RunState,
  RunSummary,
  RunUpdate,
  SignalSchemas,
  StartOption,
  StepChangeOptions,
  StepContext,
  StepEmitter,
  StepInfo,
  StepOptions,
  StepProgress,
  WorkflowBody,
  WorkflowDefinition,
  WorkflowInput,
  WorkflowParts,
  WorkflowReplies,
  WorkflowResult,
  WorkflowRun,
  WorkflowSignals,
  WorkflowStatus,
} from "./core/contracts/workflows.ts";
export type {
  ServeTopicOptions,
  TopicContext,
  TopicDefinition,
  TopicGap,
  TopicParams,
  TopicSubscribeOptions,
} from "./core/contracts/topics.ts";
export { defineTopic } from "./core/kit/define_topic.ts";
export { defineQueue, NonRetryableError } from "./core/kit/define_queue.ts";
export { RetryLaterError, type RetryLaterOptions } from "./core/kit/retry_later.ts";
export { defineService } from "./core/kit/define_service.ts";
export { anyOf } from "./core/kit/any_of.ts";
export { defineSession } from "./core/kit/define_session.ts";
export { defineTable } from "./core/tables/define_table.ts";
export { defineWorkflow } from "./core/kit/define_workflow.ts";
export {
  CallError,
  type CallFailure,
  isServiceError,
  isUniqueViolation,
  type ServiceError,
  serviceError,
} from "./core/kit/failure.ts";
