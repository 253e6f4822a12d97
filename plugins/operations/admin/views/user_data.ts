/**
 * What a token with the scope `read` does not see.
 *
 * A key may be a reset token or a cookie, and an error from a user's code may quote anything. A route
 * that is about such data needs the scope `operate`. The answers listed here are mostly figures, so
 * they keep their shape, and only those fields are replaced.
 *
 * The node that has the token does the hiding, so it also covers the views of an earlier release.
 * Health and metrics have no such filter: all members see them, so they never contain users' data.
 */
import {
  type ClusterEvent,
  type ConfigView,
  isRecord,
  MycnetError,
  valueAt,
  type Views,
  withValue,
} from "../../../../core/mod.ts";

/** Stands in the place of users' data. */
const hidden = "(needs the scope operate)";

type Fields = Readonly<Record<string, unknown>>;
/** True if a field of an object, at any depth of an answer, has users' data. */
type FieldTest = (name: string, parent: Fields) => boolean;

const named = (...names: string[]): FieldTest => (name) => names.includes(name);
/** A routing rule may single out a user. */
const ruleMatches = named("match");
const lockNames: FieldTest = (name, { kind }) =>
  name === "name" && (kind === "locks" || kind === "leaderships");

/** The fields to hide, by the name of a view, or by the path of a route that is no view. */
const hiddenFields: ReadonlyMap<string, FieldTest> = new Map([
  ["failovers", lockNames],
  ["jobs", named("error")],
  ["locks", named("name")],
  ["routing", ruleMatches],
  ["sessions", named("key")],
  ["stores", named("key")],
  ["/api/v1/coordination/jobs/run", named("error")],
  ["/api/v1/network/outbox", named("error")],
  ["/api/v1/routing", ruleMatches],
  ["/api/v1/services/:name/route", ruleMatches],
  ["/api/v1/sessions/:type/reshard", named("message", "remedy")],
]);

function mapFields(fields: Fields, change: (value: unknown, name: string) => unknown): Fields {
  return Object.fromEntries(Object.entries(fields).map(([name, it]) => [name, change(it, name)]));
}

/** Replaces every string, number and boolean in a JSON value. */
function hideValues(value: unknown): unknown {
  if (value === null || value === undefined) return value;
  if (Array.isArray(value)) return value.map(hideValues);
  return isRecord(value) ? mapFields(value, hideValues) : hidden;
}

function hideFields(value: unknown, isHidden: FieldTest): unknown {
  if (Array.isArray(value)) return value.map((it) => hideFields(it, isHidden));
  if (!isRecord(value)) return value;
  return mapFields(
    value,
    (it, name) => isHidden(name, value) ? hideValues(it) : hideFields(it, isHidden),
  );
}

/** Returns a route's response without users' data. */
export async function readerResponse(
  { view, path }: { readonly view?: string | undefined; readonly path: string },
  response: Response,
): Promise<Response> {
  const isHidden = hiddenFields.get(view ?? path);
  if (isHidden === undefined || response.status !== 200 || response.body === null) return response;
  return Response.json(hideFields(await response.json(), isHidden), response);
}

/** Cuts a dotted key of the configuration after its plugin, whose settings may have any names. */
function pluginOf(key: string): string {
  return key.split(".", 2).join(".");
}

function readerEvent(event: ClusterEvent): ClusterEvent {
  if (event.type === "config_changed" && Array.isArray(event.keys)) {
    return { ...event, keys: [...new Set(event.keys.map((it) => pluginOf(`${it}`)))] };
  }
  return hideFields(event, named("key", "keys")) as ClusterEvent;
}

/** Hides the settings of users' plugins, in which no rule can tell a secret from the rest. */
function readerConfig(view: ConfigView, builtIns: readonly string[]): ConfigView {
  const isBuiltIn = (id: string, entry: unknown): boolean => {
    const isLongForm = isRecord(entry) && ("use" in entry || "config" in entry);
    return builtIns.includes(isLongForm ? `${entry.use}` : id);
  };
  const hideIn = (config: Fields): Fields => {
    if (!isRecord(config.plugins)) return config;
    const plugins = mapFields(config.plugins, (entry, id) => {
      if (typeof entry === "boolean") return entry;
      return isBuiltIn(id, entry) ? hideFields(entry, ruleMatches) : hidden;
    });
    return { ...config, plugins };
  };
  /** Returns a key and its value as a reader would find them in a configuration. */
  const setting = (key: string, value: unknown): { key: string; value: unknown } => {
    const path = key.split(".");
    const config = hideIn(withValue({}, path, value ?? null) as Fields);
    if (valueAt(config, path.slice(0, 2)) === hidden) return { key: pluginOf(key), value: hidden };
    return { key, value: value === undefined ? value : valueAt(config, path) };
  };
  return {
    declared: hideIn(view.declared),
    running: hideIn(view.running),
    ...view.pending && {
      pending: view.pending.map((it) => ({ ...it, key: setting(it.key, null).key })),
    },
    changes: view.changes.map((it) => {
      const from = setting(it.key, it.from);
      const to = setting(it.key, it.to);
      return { ...it, key: to.key, from: from.value, to: to.value };
    }),
  };
}

function refuseLogs(): never {
  throw new MycnetError("permission_denied", "reading logs needs the scope operate", {
    remedy: "Use the node's admin token, or a token with the scope operate.",
  });
}

/**
 * Returns the views without users' data.
 * @param builtIns the names of the built-in plugins.
 */
export function readerViews(views: Views, builtIns: readonly string[]): Views {
  const reader: Views = {
    cluster: views.cluster,
    watch: views.watch,
    act: views.act,
    logs: refuseLogs,
    withoutUserData: () => reader,
    async read(node, view) {
      if (view === "logs") refuseLogs();
      const value = await views.read(node, view);
      if (view === "config") return readerConfig(value as ConfigView, builtIns);
      const isHidden = hiddenFields.get(view);
      return isHidden === undefined ? value : hideFields(value, isHidden);
    },
    async *events(options) {
      for await (const event of views.events(options)) yield readerEvent(event);
    },
  };
  return reader;
}
