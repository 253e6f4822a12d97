/**
 * The types of what the dashboard reads from a node. Only JSDoc comments import this file, so it is
 * never served. It also gives the dashboard's type check the browser's globals.
 */
/// <reference lib="dom" />
/// <reference lib="dom.iterable" />
import type { VNode } from "preact";
import type { ClusterHistory } from "../history.ts";
import type { ResultOf, RouteName } from "../../../catalog/admin_api.ts";
import type {
  AdminScope,
  LogLine,
  MemoryStatus,
  StepProgress as Progress,
} from "../../../../core/mod.ts";
import type { AsJson } from "../../../shared/http/route_types.ts";

export type { MethodDescription, ServiceListing } from "../../../../core/contracts/services.ts";
export type {
  ClusterEvent,
  ClusterLink,
  ClusterNode,
  ClusterView,
  MethodView,
} from "../../../../core/contracts/views.ts";
export type { CopyStatus, ShardStatus } from "../../../../core/contracts/replication_log.ts";
export type { IndexView } from "../../../shared/views/index_views.ts";
export type { QueueStatus } from "../../../../core/contracts/queues.ts";
export type { ApplicationStatus } from "../../../shared/views/application_status.ts";
export type { WorkflowListing } from "../../../shared/views/workflow_views.ts";
export type { ClusterLog, FailoverStatus } from "../../../shared/views/failover_views.ts";
export type { ClusterHistory, LogLine, MemoryStatus };

export type {
  AnyInput,
  BodyOf,
  InputOf,
  ItemOf,
  JsonRoute,
  QueryOf,
  ResultOf,
  RouteName,
  ViewTypes,
} from "../../../catalog/admin_api.ts";

export type JobInfo = ResultOf<"GET /api/v1/queues/:queue/job">;
export type RunPage = ResultOf<"GET /api/v1/workflows/:workflow/run">;
export type StepInfo = RunPage["steps"][number];
export type StepProgress = AsJson<Progress>;
export type RunSummary = ResultOf<"GET /api/v1/workflows/:workflow/runs">["runs"][number];

/** The start of a route's path, which ends before or after a slash. */
export type PathPrefix = Prefixes<RouteName extends `${string} /${infer Path}` ? Path : never, "/">;

type Prefixes<Rest extends string, Start extends string> = Rest extends
  `${infer Segment}/${infer More}`
  ? `${Start}${Segment}${"" | "/"}` | Prefixes<More, `${Start}${Segment}/`>
  : `${Start}${Rest}`;

/** The result of a request. All fields are absent while the first request is in flight. */
export interface Loaded<T> {
  value?: T | undefined;
  error?: string | undefined;
  /** When the value arrived. */
  at?: number | undefined;
  /** The node does not have this view. */
  isAbsent?: boolean;
}

/** `name` and `scope` are absent when the browser is not signed in. */
export interface Session {
  name?: string;
  scope?: AdminScope;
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
