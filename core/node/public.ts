/**
 * The core symbols that mod.ts exports: the node, messages, and the types in their signatures.
 * plugin.ts exports the full contracts with their capability tokens.
 */
export type {
  ConnectOptions,
  MycnetConfig,
  NodeConfig,
  NodeOptions,
  ProfileConfig,
  ProfilesConfig,
} from "./config/options.ts";
export type { DeclaredPlugin } from "../kernel/plugins_config.ts";
export type { Attach } from "./program.ts";
export { type BulkControl, Node } from "./node.ts";
export type { ClusterControl } from "./cluster_control.ts";
export type { NodeEvent } from "./events.ts";
export type { ReaderOptions } from "../kit/bounded_queue.ts";
export { defineMessage } from "../kit/define_message.ts";
export type {
  BroadcastResult,
  MessageHandlerOf,
  QuorumOptions,
  ScatterOptions,
  TypedReply,
} from "../contracts/messenger.ts";
export type {
  MessageDefinition,
  MessageOptions,
  MessageValue,
  ReceivedReply,
  ReceivedValue,
  ReplyValue,
  RequestDefinition,
} from "../contracts/typed_messages.ts";
export {
  type ConsensusMessage,
  type CustomMessage,
  type HealthMessage,
  type HeartbeatMessage,
  messageNamed,
  messages,
  type MetadataSyncMessage,
  type QueryMessage,
  type QueryResultMessage,
  type Registered,
  type RegisteredMessages,
  type ReplicationLogMessage,
  type ResourceMessage,
  type ServiceMessage,
  type SporeMessage,
  type TransactionMessage,
  type TransactionPrepareMessage,
} from "./messages/registry.ts";
export { NodeMessages, type ReceivedMessage } from "./messages/node_messages.ts";
export type { KnownNode } from "./program.ts";
export type { CronJob, CronOptions } from "../contracts/cron.ts";
export type { CronContext } from "../contracts/cron.ts";
export type { Candidacy, Leadership } from "../contracts/locks.ts";
export type { Fence } from "../contracts/locks.ts";
export type { Lock, LockOptions } from "../contracts/locks.ts";
export type {
  Presence,
  PresenceChanges,
  PresenceEntry,
  TrackedPresence,
} from "../contracts/presence.ts";
export type { SharedStore } from "../contracts/shared_stores.ts";
export type { StoreOptions, StoreRecord } from "../contracts/shared_stores.ts";
export type { WriteOptions } from "../contracts/shared_stores.ts";
export type { InvalidRecord, ListOptions, WatchAllOptions } from "../contracts/shared_stores.ts";
export type { CoordinationOptions, TableComparison } from "../contracts/coordination.ts";
export {
  type RollingRestartOptions,
  type RollingRestartProgress,
  type RollingRestartResult,
  runtimeVersion,
} from "../contracts/node.ts";
export { detached } from "../kit/call_context.ts";
export { codeOf, type ErrorCode, errorCodes, MycnetError } from "../kernel/errors.ts";
export type { Schema, SchemaInput, SchemaOutput } from "../kernel/schema.ts";
export type { RemovalPlan, RemovalResult, RemoveOptions } from "../contracts/identity.ts";
export type {
  BulkHandler,
  BulkMetadata,
  BulkOptions,
  BulkProgress,
  BulkResult,
  BulkSource,
  IncomingBulk,
} from "../contracts/bulk.ts";
export type { HealthReport, HealthStatus, NodeHealth } from "../contracts/telemetry.ts";
export type {
  CoalesceTimes,
  GossipMessage,
  KeyringReply,
  Member,
  MemberChanges,
  MemberEvent,
  MemberNode,
  Membership,
  QueryOptions,
  QueryReply,
} from "../contracts/membership.ts";
export type {
  AttachOptions,
  HostedRegion,
  HostRegionOptions,
  LoadRegionOptions,
  MemoryEvent,
  ModuleMemory,
  PrimaryRegion,
  Region,
  RegionCallback,
  RegionCommit,
  RegionOptions,
  RegionRunOptions,
  SavedRegion,
  SaveRegionOptions,
  SharedRegion,
} from "../contracts/memory.ts";
export { writeRegion } from "../kit/region_gate.ts";
export type {
  DeadLetter,
  MessageContext,
  NamedHandler,
  Reply,
  RequestOptions,
  SendOptions,
} from "../contracts/messenger.ts";
export type {
  BranchContext,
  Participant,
  RecoverableParticipant,
  TransactionAttempt,
  TransactionBodyContext,
  TransactionBranch,
  TransactionOptions,
} from "../contracts/transactions.ts";
export type { LinkInfo, NodeState, PeerInfo } from "../contracts/peers.ts";
export type { Host, LogFields, Logger, LogLevel, LogSink } from "../kernel/host.ts";
export type { BootReport, RunningPlugin, StoppedPlugin } from "../kernel/kernel.ts";
export type { Plugin } from "../kernel/plugin.ts";
export type {
  NodeCapacity,
  NodeDescription,
  NodeType,
  Principal,
} from "@mycnet/protocols/identity";
export type { MessageFields, Priority } from "@mycnet/protocols/frame";
export type { NegotiatedProfile, ReliabilityLevel } from "@mycnet/protocols/negotiation";
export type {
  MatchValue,
  Rate,
  RoutedCall,
  RuleDestination,
  RuleMatch,
  StickyKey,
} from "@mycnet/protocols/balancing";
export type { NodeRef, TraceContext } from "@mycnet/protocols/frame";
export type {
  AdaptationMode,
  AdaptationStrategy,
  AdaptedProfile,
  CompressionLevel,
  EncryptionLevel,
  Profile,
  ProfileInForce,
  ValidationLevel,
} from "@mycnet/protocols/negotiation";
export type { AllowedCaller, Who } from "@mycnet/protocols/policy";
