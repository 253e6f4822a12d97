/**
 * Finds a running node's admin endpoint and sends requests to it.
 *
 * The endpoint is either given (`--admin`, MYCNET_ADMIN) or discovered: every running node writes
 * its admin address to a note file in its state folder. A crash leaves the file behind, so if there
 * are several, only nodes that respond count.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import {
  activeStateDir,
  adminNotePath,
  adminTokenPath,
  readNote,
} from "../plugins/shared/http/token_files.ts";
import {
  codeOf,
  type ErrorCode,
  errorCodes,
  type Host,
  MycnetError,
  onAbort,
  partsOf,
  statedReason,
  textOf,
  unquote,
} from "../core/mod.ts";
import { clusterPaths, entriesIn, readSecret } from "../plugins/shared/storage/state_files.ts";
import { proxyNote } from "../plugins/shared/http/forward_proxy.ts";
import { fetchWithSystemRoots } from "../plugins/shared/http/system_roots.ts";
import { isSwitchedOff, pluginsWithout } from "./chosen_plugins.ts";
import type { CommandContext, OptionSpecs } from "./command.ts";
import { configOf, stateDirOf, stateFolder } from "./state_folder.ts";
import type {
  AnyInput,
  ArgumentsOf,
  ItemOf,
  JsonRoute,
  ResultOf,
  RouteName,
  StreamRoute,
} from "../plugins/catalog/admin_api.ts";
import { readEvents } from "./server_events.ts";

/** The options of every command that connects to a node. */
export const adminOptions = {
  admin: { type: "string", value: "URL", description: "The URL of the node's admin endpoint." },
  token: { type: "string", value: "T", description: "The admin token. Prefer MYCNET_TOKEN." },
  node: {
    type: "string",
    short: "n",
    value: "ID",
    description: "Which node on this machine to connect to.",
  },
  config: { type: "string", short: "c", value: "FILE", description: "The configuration file." },
  "state-dir": {
    type: "string",
    value: "DIR",
    description: "The state folder. Default: from the configuration.",
  },
} as const satisfies OptionSpecs;

/** An admin endpoint and its token. */
export interface AdminTarget {
  /** `http://host:port`. */
  readonly address: string;
  readonly token: string | undefined;
}

/** How a command selects among the nodes of `mycnet dev`. By default, any running one will do. */
export interface NodeChoice {
  /** True if the command changes or stops a node, so that the user has to select one. */
  readonly actsOnNode?: boolean;
}

/** The default timeout for a response, in ms. */
const responseTimeoutMs = 30_000;
/** The timeout of a liveness probe, in ms. */
const probeTimeoutMs = 1000;
/** The idle timeout of a stream: three of the endpoint's heartbeats. */
const idleTimeoutSeconds = 45;

type Context = CommandContext<typeof adminOptions>;

/** A node that has a note file in the state folder. */
interface LocalNode extends AdminTarget {
  readonly id: string;
}

async function readToken(stateDir: string, id: string): Promise<string | undefined> {
  try {
    const text = await readSecret(adminTokenPath(stateDir, id));
    return text && unquote(text);
  } catch (error) {
    if (codeOf(error) === "state_key_missing") throw error;
    return undefined; // The node's 401 response explains the remedy.
  }
}

/** Lists the nodes that have a note file in the state folder. */
async function localNodes(stateDir: string): Promise<readonly LocalNode[]> {
  const found: LocalNode[] = [];
  for (const { name } of await entriesIn(`${stateDir}/nodes`)) {
    const note = await readNote(adminNotePath(stateDir, name));
    if (note === undefined) continue;
    found.push({ id: name, address: note.address, token: await readToken(stateDir, name) });
  }
  return found.sort((a, b) => a.id < b.id ? -1 : 1);
}

/** Returns the worker of `--workers` that has this id, if any. It is never chosen by default. */
async function namedWorker(
  stateDir: string,
  id: string | undefined,
): Promise<readonly LocalNode[]> {
  return isNodeId(id) ? await localNodes(`${clusterPaths(stateDir).workers}/${id}`) : [];
}

/** How long an endpoint gets to show that it speaks HTTP/2, in ms. */
const http2ProbeMs = 5000;

/** Fetches with a timeout for the response headers. @throws `timeout` or `node_unreachable`. */
async function fetchWithTimeout(
  host: Host,
  limitMs: number,
  signal: AbortSignal,
  url: string,
  init: RequestInit,
  http1 = true,
): Promise<Response> {
  signal.throwIfAborted();
  const own = new AbortController();
  // The signal must still cancel the body. A listener would have to be removed once the body is
  // read, because many requests may share one signal.
  const ended = AbortSignal.any([signal, own.signal]);
  using _timer = host.after(limitMs, () => {
    const message = `${url} did not answer within ${limitMs} ms${proxyNote(url)}`;
    own.abort(new MycnetError("timeout", message));
  });
  try {
    return await fetchWithSystemRoots(url, { ...init, signal: ended, redirect: "error" }, http1);
  } catch (error) {
    if (ended.aborted) throw ended.reason;
    const reason = (error as Error).cause ?? error;
    throw new MycnetError(
      "node_unreachable",
      `cannot reach a node at ${new URL(url).origin}: ${textOf(reason)}`,
      { cause: error },
    );
  }
}

/** Probes the endpoint. Any response counts. */
async function responds({ runtime, signal }: Context, { address }: AdminTarget): Promise<boolean> {
  try {
    const response = await fetchWithTimeout(
      runtime.host,
      probeTimeoutMs,
      signal,
      `${address}/livez`,
      {},
    );
    await response.body?.cancel();
    return true;
  } catch {
    signal.throwIfAborted();
    return false;
  }
}

/** Returns the origin of a URL, or of a `host:port` as `mycnet node --admin` accepts it. */
function originOf(text: string): string {
  const url = /^[\w.-]+:\d+$|^\[[\da-f:]+\]:\d+$/i.test(text) ? `http://${text}` : text;
  if (/^https?:\/\//.test(url) && URL.canParse(url)) return new URL(url).origin;
  throw new MycnetError("usage", `--admin ${JSON.stringify(text)}: expected http://host:port`);
}

/**
 * Chooses the node named by `--node`, or else the only one that is running.
 * @param takesAny true if the first of several running nodes will do.
 */
async function chooseNode(
  context: Context,
  nodes: readonly LocalNode[],
  stateDir: string,
  takesAny: boolean,
): Promise<LocalNode> {
  const { node } = context.options;
  if (node !== undefined) {
    const found = nodes.find((it) => it.id === node);
    if (found !== undefined) return found;
    const others = nodes.map((it) => it.id).join(", ");
    throw new MycnetError(
      "node_unreachable",
      `the node ${JSON.stringify(node)} is not running on this machine` +
        (others === "" ? "" : `; the state folder lists: ${others}`),
    );
  }
  if (nodes.length === 0) {
    const isThere = await Deno.stat(stateDir).then(() => true, () => false);
    throw new MycnetError(
      "node_unreachable",
      `no node is running from ${stateDir}`,
      isThere ? {} : {
        remedy: "The folder does not exist. Run this in the folder with the node's deno.json, or " +
          "pass the node's endpoint with --admin.",
      },
    );
  }
  if (nodes.length === 1) return nodes[0];
  const running = await Promise.all(nodes.map((it) => responds(context, it)));
  const alive = nodes.filter((_, at) => running[at]);
  if (alive.length === 1 || (takesAny && alive.length > 1)) return alive[0];
  const ids = (alive.length === 0 ? nodes : alive).map((it) => it.id).join(", ");
  throw alive.length === 0
    ? new MycnetError("node_unreachable", `none of ${ids} responds`)
    : new MycnetError("node_ambiguous", `${alive.length} nodes are running here: ${ids}`);
}

/** @throws `node_unreachable` if the configuration of the state folder runs no admin endpoint. */
async function requireAdminPlugin(
  { io, options, runtime }: Context,
  stateDir: string,
): Promise<void> {
  const file = await configOf(io, options.config).catch(() => undefined);
  if (file === undefined || (options.config === undefined && stateDirOf(file) !== stateDir)) return;
  if (!await pluginsWithout("admin", file, runtime, { id: options.node, stateDir })) return;
  const change = isSwitchedOff(file, "admin") ? 'Remove "admin": false from' : 'Add "admin": {} to';
  throw new MycnetError(
    "node_unreachable",
    `cannot ask the node, because ${file.path} does not run the plugin "admin"`,
    { remedy: `${change} mycnet.plugins, or pass another node's endpoint with --admin.` },
  );
}

/**
 * Finds the admin endpoint that a command connects to.
 * @throws `node_unreachable`, `node_ambiguous` or `usage`.
 */
export async function findAdmin(context: Context, choice: NodeChoice = {}): Promise<AdminTarget> {
  const { io, options } = context;
  const given = options.admin ?? io.env("MYCNET_ADMIN");
  const token = unquote(options.token ?? io.env("MYCNET_TOKEN") ?? "") || undefined;
  // With both given, skip the configuration, which might be invalid.
  if (given && token) return { address: originOf(given), token };
  const folder = await stateFolder(io, options);
  const stateDir = options["state-dir"] === undefined ? await activeStateDir(folder) : folder;
  const nodes = [...await localNodes(stateDir), ...await namedWorker(stateDir, options.node)];
  if (given) {
    const address = originOf(given);
    return { address, token: nodes.find((it) => it.address === address)?.token };
  }
  if (nodes.length === 0) await requireAdminPlugin(context, folder);
  const isDev = stateDir === clusterPaths(folder).dev;
  const takesAny = isDev && !choice.actsOnNode;
  const { address, token: own } = await chooseNode(context, nodes, stateDir, takesAny);
  return { address, token: token || own };
}

/** Converts a problem document to a `MycnetError`, keeping its extension fields. */
export function errorOf(document: unknown, otherwise: string): MycnetError {
  const { code, reason, detail, remedy, mayHaveRun, error, data } = (document ?? {}) as Partial<
    Record<string, unknown>
  >;
  const known = typeof code === "string" && Object.hasOwn(errorCodes, code);
  return Object.assign(
    new MycnetError(
      known ? code as ErrorCode : "internal",
      typeof detail === "string" ? detail : otherwise,
      typeof remedy === "string" ? { remedy } : {},
    ),
    typeof reason === "string" ? { details: { reason } } : {},
    typeof mayHaveRun === "boolean" ? { mayHaveRun } : {},
    typeof error === "string" ? { errorName: error } : {},
    data === undefined ? {} : { data },
  );
}

/** Converts an error response to a `MycnetError`. */
async function responseError(response: Response, url: string): Promise<MycnetError> {
  const { status, headers } = response;
  // If the body is no problem document, only the status is reported.
  const document: unknown = await response.json().catch(() => undefined);
  const error = errorOf(document, `${url} answered with status ${status}`);
  if (statedReason(error) === "no_route") {
    const { plugin } = Object(document);
    if (typeof plugin === "string") {
      const message = `this command needs the plugin "${plugin}", which the node does not run`;
      return new MycnetError("not_found", message, {
        details: { reason: "no_route", plugin },
        remedy: error.remedy,
      });
    }
    return new MycnetError("not_found", error.message, {
      details: { reason: "no_route" },
      remedy: "The node runs an older release, or the plugin for this command is disabled on it.",
    });
  }
  // Only the endpoint's own challenge is about the admin token. A service may also answer
  // `unauthenticated`.
  if (status !== 401 || !headers.has("www-authenticate")) return error;
  return new MycnetError("unauthenticated", error.message, {
    remedy: "Pass the node's admin token with --token or MYCNET_TOKEN. It is in " +
      "<state folder>/nodes/<id>/admin.token.",
  });
}

/** A rejection handler that explains the 404 of a node that lacks a feature's routes. */
export function explainMissingRoute(feature: string): (error: unknown) => never {
  return (error) => {
    const namesPlugin = partsOf(partsOf(error, "details").details, "plugin").plugin !== undefined;
    if (statedReason(error) !== "no_route" || namesPlugin) throw error;
    const message = `this node does not support \`${feature}\`: it runs an older release, ` +
      "or has no coordination plugin";
    throw new MycnetError("not_found", message, {
      cause: error,
      remedy: "Ask an up-to-date node with --node or --admin, and check that `raft` or " +
        "`etcd-coordination` is on.",
    });
  };
}

/** A rejection handler that reports the 404 of an optional plugin's route as `plugin_missing`. */
export function explainMissingPlugin(message: string, remedy: string): (error: unknown) => never {
  return (error) => {
    if (codeOf(error) !== "not_found") throw error;
    throw new MycnetError("plugin_missing", message, { remedy });
  };
}

/** Fills in a route's path parameters, and appends the query without its undefined values. */
export function pathOf(pattern: string, { params = {}, query = {} }: AnyInput): string {
  const [path, fixedQuery] = pattern.split("?");
  const search = new URLSearchParams(fixedQuery);
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) search.set(name, `${value}`);
  }
  const filled = path.replace(/:(\w+)/g, (_, name) => encodeURIComponent(params[name]));
  return search.size === 0 ? filled : `${filled}?${search}`;
}

/** Options of one request. */
export interface RequestOptions {
  /** Sent as it is, in place of `body`. Text counts as JSON unless `headers` say otherwise. */
  readonly rawBody?: BodyInit;
  readonly headers?: Readonly<Record<string, string>>;
  /** The timeout for the response headers, in ms. Default 30 s. */
  readonly limitMs?: number;
}

/** The arguments that follow a route's name. */
export type CallArguments<Name extends RouteName> = ArgumentsOf<Name, RequestOptions>;

/** A client of one node's  admin endpoint. Error responses are thrown with their code and remedy.  */
export class AdminClient {
  /** `http://host:port`. */
  readonly address: string;
  readonly #target: AdminTarget;
  readonly #host: Host;
  readonly #signal: AbortSignal;
  #limitMs = responseTimeoutMs;
  #http2Probe: Promise<boolean> | undefined;

  /** `signal` cancels every request of the client. */
  constructor(target: AdminTarget, host: Host, signal: AbortSignal) {
    this.address = target.address;
    this.#target = target;
    this.#host = host;
    this.#signal = signal;
  }

  /** Creates a client for the node that the command's options select. */
  static async open(context: Context, choice?: NodeChoice): Promise<AdminClient> {
    return new AdminClient(await findAdmin(context, choice), context.runtime.host, context.signal);
  }

  /** Returns a client of the same node whose requests have another default timeout. */
  withTimeout(limitMs: number): AdminClient {
    const client = new AdminClient(this.#target, this.#host, this.#signal);
    client.#limitMs = limitMs;
    return client;
  }

  /** Calls a route and returns its JSON result, which is not validated at run time. */
  async call<Name extends JsonRoute>(
    name: Name,
    ...[input]: CallArguments<Name>
  ): Promise<ResultOf<Name>> {
    const response = await this.#send(name, input as AnyInput);
    return response.status === 204 ? undefined as ResultOf<Name> : await response.json();
  }

  /** Calls a route and returns its successful response with the body unread. */
  request<Name extends RouteName>(name: Name, ...[input]: CallArguments<Name>): Promise<Response> {
    return this.#send(name, input as AnyInput);
  }

  async #send(
    name: RouteName,
    input: AnyInput & RequestOptions = {},
    accept = "application/json",
  ): Promise<Response> {
    const [method, pattern] = name.split(" ");
    const { headers, limitMs = this.#limitMs } = input;
    const body: BodyInit | undefined = input.rawBody ?? JSON.stringify(input.body);
    const { token } = this.#target;
    const url = `${this.address}${pathOf(pattern, input)}`;
    const http1 = !(body instanceof ReadableStream && await this.#speaksPlainHttp2());
    const response = await fetchWithTimeout(this.#host, limitMs, this.#signal, url, {
      method,
      headers: {
        accept,
        ...(typeof body === "string" ? { "content-type": "application/json" } : {}),
        ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
        ...headers,
      },
      ...(body === undefined ? {} : { body }),
    }, http1);
    if (response.ok) return response;
    throw await responseError(response, url);
  }

  /**
   * Streams go over HTTP/2 unless a proxy is in the way. A server of Deno 2.9 buffers a chunked
   * HTTP/1.1 body that it cannot keep up with, and moves all of it for each read.
   */
  #speaksPlainHttp2(): Promise<boolean> {
    const probe = async (): Promise<boolean> => {
      if (!this.address.startsWith("http:")) return false;
      const url = `${this.address}/livez`;
      const response = await fetchWithTimeout(
        this.#host,
        http2ProbeMs,
        this.#signal,
        url,
        {},
        false,
      );
      await response.body?.cancel();
      return true;
    };
    return this.#http2Probe ??= probe().catch(() => false);
  }

  /**
   * Yields the items of an endless event stream until the signal aborts. Iteration throws
   * `node_unreachable` if the node stops or the stream is idle for too long.
   */
  async follow<Name extends StreamRoute>(
    name: Name,
    ...[input]: CallArguments<Name>
  ): Promise<AsyncIterable<ItemOf<Name>>> {
    const { body } = await this.#send(name, input as AnyInput, "text/event-stream");
    return this.#items(body!);
  }

  /** Yields a response's body. It throws if the signal aborts or the body is idle for too long. */
  async *chunksOf(body: ReadableStream<Uint8Array>, seconds: number): AsyncGenerator<Uint8Array> {
    const silent = new AbortController();
    // Counted in timer ticks, so that time spent blocked on a pager does not count as idle.
    let quietSeconds = 0;
    using _watch = this.#host.every(1000, () => {
      if (++quietSeconds > seconds) silent.abort(new Error(`it sent nothing for ${seconds} s`));
    });
    // The request's own signal is a composite, which can be collected while its body is still read.
    using _cancel = onAbort(this.#signal, () => silent.abort(this.#signal.reason));
    const heard = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, controller) {
        quietSeconds = 0;
        controller.enqueue(chunk);
      },
    });
    yield* body.pipeThrough(heard, { signal: silent.signal });
  }

  async *#items<T>(body: ReadableStream<Uint8Array>): AsyncGenerator<T> {
    try {
      for await (const { name, data } of readEvents(this.chunksOf(body, idleTimeoutSeconds))) {
        if (name === "error") throw errorOf(JSON.parse(data), "the stream failed");
        if (name === "item") yield JSON.parse(data);
      }
    } catch (error) {
      if (!this.#signal.aborted && error instanceof MycnetError) throw error;
    }
    if (this.#signal.aborted) return;
    const remedy = "Try again, or choose another node with --node or --admin.";
    throw new MycnetError("node_unreachable", `the node at ${this.address} closed the stream`, {
      remedy,
    });
  }
}
