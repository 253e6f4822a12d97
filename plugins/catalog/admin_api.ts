/**
 * The types of the admin API, derived from the route declarations of the built-in plugins. The
 * command line and the dashboard name a route as `GET /api/v1/queues/:queue`, and the compiler checks
 * their input and their use of the result. Import this file only for its types.
 */
import type { stateRoutes } from "../cluster/coordination/raft/state_routes.ts";
import type { coordinationRoutes } from "../cluster/coordination/routes.ts";
import type { invitationRoutes } from "../cluster/identity/invitations.ts";
import type { removalRoutes } from "../cluster/identity/removal.ts";
import type { membershipRoutes } from "../cluster/membership/swim/routes.ts";
import type { FileOperation } from "../communication/bulk/files/routes.ts";
import type { routingRoutes } from "../communication/services/rules/admin_routes.ts";
import type { topicRoutes } from "../communication/topics/routes.ts";
import type { backupRoutes } from "../data/backups/routes.ts";
import type { queueRoutes } from "../data/queues/admin/routes.ts";
import type { logRoutes } from "../data/replication_log/node/reports.ts";
import type { sessionBulkRoutes } from "../data/sessions/bulk/routes.ts";
import type { lossRoutes } from "../data/shards/admin/losses.ts";
import type { dataRoutes } from "../data/sessions/requests/routes.ts";
import type { dropRoutes } from "../data/shards/admin/drop.ts";
import type { consumerRoutes } from "../data/sessions/history/consumer_routes.ts";
import type { historyRoutes } from "../data/sessions/history/routes.ts";
import type { sessionRoutes } from "../data/shards/admin/telemetry.ts";
import type { indexRoutes } from "../data/sessions/indexes/routes.ts";
import type { reshardRoutes } from "../data/sessions/reshard/routes.ts";
import type { migrationRoutes } from "../data/sessions/schema/routes.ts";
import type { storeRoutes } from "../data/stores/routes/routes.ts";
import type { claimRoutes } from "../data/transactions/failed_claims.ts";
import type { transactionRoutes } from "../data/transactions/operations.ts";
import type { workflowRoutes } from "../data/workflows/admin/routes.ts";
import type { vmRoutes } from "../memory/machines/vm/routes.ts";
import type { memoryRoutes } from "../memory/replication/views.ts";
import type { clusterRoutes } from "../operations/admin/cluster.ts";
import type { eventsRoute } from "../operations/admin/events.ts";
import type { maintenanceRoutes } from "../operations/admin/maintenance/node_maintenance.ts";
import type { rollingRestartRoutes } from "../operations/admin/maintenance/rolling_restart_routes.ts";
import type { pageRoutes } from "../operations/admin/pages.ts";
import type { routes } from "../operations/admin/routes.ts";
import type { failoverRoutes } from "../operations/failovers/server.ts";
import type { partitionRoutes } from "../operations/faults/partition.ts";
import type { upgradeRoutes } from "../operations/upgrade/plugin.ts";
import type { sporeRoutes } from "../spores/plugin.ts";
import type { CertificatesRoute } from "../cluster/identity/renewal/plugin.ts";
import type { builtInViews } from "../operations/admin/views/local_node.ts";
import type {
  EventOf,
  ItemsOf,
  JsonOf,
  NoQuery,
  ParamNames,
  RoutesOf,
  RouteType,
  ValueOf,
} from "../shared/http/route_types.ts";

type PluginRoute =
  | CertificatesRoute
  | FileOperation
  | RoutesOf<
    | typeof backupRoutes
    | typeof clusterRoutes
    | typeof consumerRoutes
    | typeof coordinationRoutes
    | typeof dataRoutes
    | typeof dropRoutes
    | typeof eventsRoute
    | typeof failoverRoutes
    | typeof indexRoutes
    | typeof invitationRoutes
    | typeof logRoutes
    | typeof lossRoutes
    | typeof maintenanceRoutes
    | typeof membershipRoutes
    | typeof memoryRoutes
    | typeof historyRoutes
    | typeof migrationRoutes
    | typeof sessionBulkRoutes
    | typeof pageRoutes
    | typeof partitionRoutes
    | typeof queueRoutes
    | typeof removalRoutes
    | typeof reshardRoutes
    | typeof rollingRestartRoutes
    | typeof routes
    | typeof routingRoutes
    | typeof sessionRoutes
    | typeof sporeRoutes
    | typeof stateRoutes
    | typeof storeRoutes
    | typeof topicRoutes
    | typeof transactionRoutes
    | typeof claimRoutes
    | typeof upgradeRoutes
    | typeof vmRoutes
    | typeof workflowRoutes
  >;

/** The gateway's routes. The application's services define their input and results. */
type GatewayRoute =
  | RouteType<"GET /services/:service", unknown, NoQuery, undefined>
  | RouteType<"POST /services/:service/:method", unknown, { key?: string }>;

type BuiltInViews = ReturnType<typeof builtInViews>;

/** The views of a node, by name. */
export type ViewTypes =
  & { [Name in keyof BuiltInViews]: JsonOf<Awaited<ReturnType<BuiltInViews[Name]>>> }
  & { [Route in PluginRoute as Route["view"]]: JsonOf<Route["result"]> };

/** The route that ends in `:view`, once for each view. */
type ViewRoute<Name = PluginRoute["name"]> = Name extends `${infer Start}/:view` ? {
    [View in keyof ViewTypes]: RouteType<`${Start}/${View}`, ViewTypes[View], NoQuery, undefined>;
  }[keyof ViewTypes]
  : never;

type Routes = { [Route in PluginRoute | GatewayRoute | ViewRoute as Route["name"]]: Route };

/** What each route sends as JSON. `deno task generate` makes the response schemas of these. */
export type ResponseBodies = { [Route in PluginRoute as Route["name"]]: ValueOf<Route["result"]> };

/** What each route sends as the items of an event stream. */
export type ResponseItems = { [Route in PluginRoute as Route["name"]]: EventOf<Route["result"]> };

/** The method and path of a route. */
export type RouteName = keyof Routes;

/** The JSON that a route answers with. Undefined for 204. */
export type ResultOf<Name extends RouteName> = JsonOf<Routes[Name]["result"]>;

/** An item of a route's event stream. */
export type ItemOf<Name extends RouteName> = ItemsOf<Routes[Name]["result"]>;

/** The routes that answer with JSON or with 204. */
export type JsonRoute = {
  [Name in RouteName]: [ResultOf<Name>] extends [never] ? never : Name;
}[RouteName];

/** The routes that answer with an event stream. */
export type StreamRoute = {
  [Name in RouteName]: [ItemOf<Name>] extends [never] ? never : Name;
}[RouteName];

/** The JSON body of a request. */
export type BodyOf<Name extends RouteName> = DeepReadonly<Routes[Name]["body"]>;

type DeepReadonly<T> = unknown extends T ? T : { readonly [Key in keyof T]: DeepReadonly<T[Key]> };

/** The query of a request. Its values are sent as text, and the node validates them. */
export type QueryOf<Name extends RouteName> = QueryValues<Routes[Name]["query"]>;

type QueryValues<Query> = { readonly [Key in keyof Query]: string | number | boolean };

/** A part of a request: forbidden if it has no fields, and optional if all its fields are. */
type Part<Key extends string, Value> = unknown extends Value ? { readonly [_ in Key]?: unknown }
  : [keyof Value] extends [never] ? { readonly [_ in Key]?: undefined }
  : NoQuery extends Value ? { readonly [_ in Key]?: Value }
  : { readonly [_ in Key]: Value };

/** The path parameters, query and body of a request. */
export type InputOf<Name extends RouteName> =
  & Part<"params", Readonly<Record<ParamNames<Name>, string>>>
  & Part<"query", QueryOf<Name>>
  & Part<"body", BodyOf<Name>>;

/** The input of any route, for the code that sends it. */
export interface AnyInput {
  readonly params?: Readonly<Record<string, string>>;
  readonly query?: object;
  readonly body?: unknown;
}

/** The arguments after a route's name: its input, which is optional if the route needs none. */
export type ArgumentsOf<Name extends RouteName, Options = unknown> = NoQuery extends InputOf<Name>
  ? [input?: InputOf<Name> & Options]
  : [input: InputOf<Name> & Options];
