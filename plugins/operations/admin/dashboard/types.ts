/**
 * The types of what the dashboard reads from a node. Only JSDoc comments import this file, so it is
 * never served. It also gives the dashboard's type check the browser's globals.
 */
/// <reference lib="dom" />
/// <reference lib="dom.iterable" />
import type { VNode } from "preact";
import type { AdminScope } from "../../../../core/contracts/admin.ts";
import type { CoordinationStatus } from "../../../../core/contracts/coordination.ts";
import type { MemoryStatus } from "../../../../core/contracts/memory.ts";
import type { NodeControl } from "../../../../core/contracts/node.ts";
import type { PeerInfo } from "../../../../core/contracts/peers.ts";
import type { RouteExplanation, ServiceListing } from "../../../../core/contracts/services.ts";
import type { ConfigView, LogLine } from "../../../../core/contracts/views.ts";
import type { CronRecord } from "../../../../core/contracts/cron.ts";
import type { FailoversView } from "../../../shared/views/failover_views.ts";
import type { JsonRecord, RecordPage } from "../../../shared/views/store_views.ts";
import type { ClusterHistory } from "../history.ts";
import type { NetworkHealth } from "../summaries.ts";
import type { LockSummary, StoreCount } from "../views/local_node.ts";

export type { MethodDescription, ServiceListing } from "../../../../core/contracts/services.ts";
export type {
  ClusterEvent,
  ClusterLink,
  ClusterNode,
  ClusterView,
  MethodView,
} from "../../../../core/contracts/views.ts";
export type { CopyStatus, ShardStatus } from "../../../../core/contracts/replication_log.ts";
export type { SessionDetails, SessionPage } from "../../../shared/backup/json.ts";
export type { IndexesView, IndexView } from "../../../shared/views/index_views.ts";
export type { JobInfo, QueueStatus } from "../../../../core/contracts/queues.ts";
export type { RunSummary, StepInfo, StepProgress } from "../../../../core/contracts/workflows.ts";
export type { ApplicationStatus } from "../../../shared/views/application_status.ts";
export type { RunPage, WorkflowListing } from "../../../shared/views/workflow_views.ts";
export type {
  ClusterLog,
  ClusterSessions,
  FailoverStatus,
} from "../../../shared/views/failover_views.ts";
export type { ClusterHistory, JsonRecord, LogLine, MemoryStatus, RecordPage };

/** A part of the view `spores`, whose type belongs to another plugin. A type test compares them. */
interface SporesView {
  tiers: readonly { tier: string; validation: string; spores: number; exchanges: string[] }[];
  nodes: readonly { id: string; type: string; tiers: string[]; seenAt?: number | undefined }[];
  stores: readonly { name: string; values: number }[];
}

/** The views of a node, by name. */
export interface ViewTypes {
  config: ConfigView;
  coordination: CoordinationStatus;
  failovers: FailoversView;
  health: NetworkHealth;
  jobs: { jobs: readonly CronRecord[] };
  locks: { locks: readonly LockSummary[] };
  logs: { lines: readonly Omit<LogLine, "node">[] };
  memories: { memories: readonly MemoryStatus[] };
  peers: { peers: readonly PeerInfo[] };
  plugins: { plugins: ReturnType<NodeControl["plugins"]> };
  routing: { balancers: readonly string[]; routes: readonly RouteExplanation[] };
  services: { services: readonly ServiceListing[] };
  spores: SporesView;
  stats: Pick<PeerInfo, "capacity" | "resources">;
  "store-counts": { stores: readonly StoreCount[] };
  views: { views: readonly string[] };
}

/** The result of a request. All fields are absent while the first request is in flight. */
export interface Loaded<T> {
  value?: T | undefined;
  error?: string | undefined;
  /** The node does not have this view. */
  isAbsent?: boolean;
}

/** `name` and `scope` are absent when the browser is not signed in. */
export interface Session {
  name?: string;
  scope?: AdminScope;
  /** Why signing in failed. */
  refusal?: string | undefined;
}

/** The call that was last made from a form. */
export interface FormCall {
  tone: string;
  status: string;
  text: string;
  stop?: (() => void) | undefined;
}

/** An action that waits for confirmation. */
export interface PendingAction {
  name: string;
  id: string;
  isBusy?: boolean;
  error?: string;
}

/** Anything that can be rendered. */
export type Child = VNode | string | number | boolean | null | undefined | readonly Child[];

type Handler<E, Target> = (event: E & { readonly currentTarget: Target }) => unknown;

/** The attributes and event handlers of an element. */
export interface Props {
  readonly [attribute: string]: unknown;
  readonly onChange?: Handler<Event, HTMLSelectElement>;
  readonly onClick?: Handler<MouseEvent, HTMLElement> | undefined;
  readonly onInput?: Handler<Event, HTMLInputElement>;
  readonly onKeyDown?: Handler<KeyboardEvent, HTMLElement>;
  readonly onPointerDown?: Handler<PointerEvent, HTMLElement>;
  readonly onPointerMove?: Handler<PointerEvent, HTMLElement>;
  readonly onSubmit?: Handler<SubmitEvent, HTMLFormElement>;
}

/** The keywords of JSON Schema that a call form uses. */
export interface FormSchema {
  readonly type?: string;
  readonly properties?: Readonly<Record<string, FormSchema>>;
  readonly required?: readonly string[];
  readonly enum?: readonly unknown[];
  readonly default?: unknown;
  readonly description?: string;
  readonly minimum?: number;
  readonly maximum?: number;
}

/** The bodies of a request or response, by media type. */
export type ApiContent = Record<string, { schema: { $ref: string } }>;

/** An operation of the OpenAPI document. */
export interface ApiOperation {
  summary: string;
  tags: string[];
  security: { token: string[] }[];
  parameters?: { name: string; in: string; description?: string }[];
  requestBody?: { content: ApiContent };
  responses: Record<string, { content?: ApiContent } | undefined>;
}

/** The parts of the OpenAPI document that the API page shows. */
export interface ApiDocument {
  paths: Record<string, Record<string, ApiOperation>>;
  components: { schemas: Record<string, unknown> };
}
