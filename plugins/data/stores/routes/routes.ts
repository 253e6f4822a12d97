/**
 * The admin routes of shared stores, under `/api/v1/stores/<tier>`.
 *
 * Store names and keys travel in the query, because URL parsers rewrite `..` and `.` in a path. A
 * `read` token sees keys and sizes, as in the dashboard. Values take `operate`, as a backup does.
 */
import { z } from "zod";
import type { Host, Schema } from "../../../../core/mod.ts";
import type { StoreApi } from "./api.ts";
import { deleteQuery, listQuery, recordQuery, setQuery, watchQuery } from "./messages.ts";
import type { ServedStoreEngine } from "../../../shared/stores/served_engines.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";

/**
 * Creates the routes for the stores of one tier. The handlers are loaded with the first request.
 * @param schemas those with which this node's program has opened stores, by store name.
 */
export function storeRoutes(
  host: Host,
  { tier, engine, signal }: ServedStoreEngine,
  schemas: ReadonlyMap<string, Schema<unknown, unknown>>,
) {
  const path = `/api/v1/stores/${tier}` as const;
  let loaded: Promise<StoreApi> | undefined;
  const api = () =>
    loaded ??= import("./api.ts")
      .then(({ StoreApi }) => new StoreApi({ host, signal, engine, schemas }));
  return typedGroup(path, [
    typedRoute("GET", `${path}/opened`, {
      summary: "Lists the stores that this node's program has opened.",
      handler: () => ({ stores: [...schemas.keys()].sort() }),
    }),
    typedRoute("GET", `${path}/records`, {
      summary: "Lists one page of a store's keys.",
      scope: "operate",
      query: listQuery,
      handler: async ({ query, request }) => (await api()).list(query, request.signal),
    }),
    typedRoute("GET", `${path}/record`, {
      summary: "Reads a value.",
      scope: "operate",
      query: recordQuery,
      handler: async ({ query, request }) => (await api()).get(query, request.signal),
    }),
    typedRoute("PUT", `${path}/record`, {
      summary: "Writes the body as a value.",
      query: setQuery,
      documented: { body: z.unknown() },
      handler: async ({ query, request }) => (await api()).set(query, request),
    }),
    typedRoute("DELETE", `${path}/record`, {
      summary: "Deletes a value.",
      query: deleteQuery,
      handler: async ({ query, request }) => (await api()).delete(query, request.signal),
    }),
    typedRoute("GET", `${path}/watch`, {
      summary: "Streams a store's values and their changes as server-sent events.",
      scope: "operate",
      query: watchQuery,
      handler: async ({ query, visitor, request }) =>
        (await api()).watch(query, visitor, request.signal),
    }),
  ], { unboundedBodies: true }); // A value of 1 MiB is longer as JSON, so `set` has its own limit.
}
