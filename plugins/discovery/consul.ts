/**
 * Discovery by Consul: each node registers as an instance of one service, and watches the instances
 * that pass their health check.
 *
 * The check is a TTL check, refreshed three times per TTL. A node's description is in its
 * instance's metadata. Manually registered instances are used too, with their address and port. The
 * list is watched with blocking queries. Their index may go backwards, in which case the next query
 * starts from 0.
 */
import { shorten } from "@mycnet/protocols/text";
import { resolve } from "node:path";
import { z } from "zod";
import {
  codeOf,
  definePlugin,
  type DiscoveredNode,
  type Discovery,
  discovery,
  duration,
  formatHostPort,
  healthSources,
  type Host,
  MycnetError,
  parseAddress,
  parseHostPort,
  type Plugin,
  privatePaths,
  settings,
} from "../../core/mod.ts";
import {
  HttpClient,
  httpPermissions,
  type JsonResponse,
  readSecret,
  serverField,
  tlsFields,
} from "../shared/http/client.ts";
import { type Entry, readRegistration, serverSource } from "./node_source.ts";
import { Visibility } from "./consul/visibility.ts";

/** The timeout of a request. */
const timeoutMs = 5000;
/**
 * How long a blocking query waits for a change. Bounded, because a silent connection may be dead.
 */
const waitMs = 30_000;
/** Minimum time between queries, because unrelated changes can advance the index. */
const pauseMs = 200;
/** The longest value of an instance's metadata, in bytes. */
const maxValue = 512;

const config = z.strictObject({
  address: serverField("http://127.0.0.1:8500").default("http://127.0.0.1:8500")
    .describe("The URL of the local Consul agent."),
  service: z.string().regex(
    /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/i,
    'must be a DNS label such as "mycnet"',
  )
    .default("mycnet").describe(
      "The Consul service that nodes register under. The cluster id is used as its tag.",
    ),
  ttl: duration("15s", { minMs: 1000, maxMs: 3_600_000 })
    .describe("Health check TTL: a crashed node is no longer listed after this time."),
  tokenPath: z.string().optional()
    .describe("Path of a file with the Consul ACL token, which needs service:write and node:read."),
  tokenEnv: z.string().min(1).optional().describe(
    "Environment variable with the Consul ACL token, as an alternative to tokenPath.",
  ),
}).extend(tlsFields);

/** The Consul discovery plugin. */
const plugin: Plugin<Discovery> = definePlugin({
  name: "consul",
  summary: "Discovers nodes through Consul, where each registers as a service instance.",
  provides: discovery,
  needs: { settings },
  config: config.meta({
    "x-remote": ["address", "service", "ttl"],
  }),
  permissions: ({ address, tokenPath, tokenEnv, caCertPath, certPath, keyPath }) =>
    httpPermissions([address], [tokenPath, caCertPath, certPath, keyPath], tokenEnv),
  async setup(scope) {
    const { config, host, needs: { settings: { cluster, baseDir } } } = scope;
    const { address, service, ttl, tokenPath, tokenEnv, keyPath } = config;
    for (const path of [tokenPath, keyPath]) {
      if (path !== undefined) scope.contribute(privatePaths, resolve(baseDir, path));
    }
    const token = () =>
      readSecret({ fields: ["tokenPath", "tokenEnv"], path: tokenPath, env: tokenEnv, baseDir });
    await token();
    const agent = new Agent(
      host,
      scope.own(await HttpClient.open(host, config, baseDir)),
      new URL(address).origin,
      token,
    );
    const name = `consul at ${agent.origin}`;
    const visibility = new Visibility(host, name);
    const source = serverSource(scope, {
      name,
      follow: (found, signal) =>
        agent.follow(service, cluster, (instances, headers) => {
          visibility.listed(instances, headers);
          found(instances.map(entryOf).filter((it) => it !== undefined));
        }, signal).finally(() => visibility.lost()),
      async announce(self, known, signal) {
        const id = `${service}-${cluster}-${self.id}-${host.id().slice(0, 8)}`;
        const instance = instanceOf(self, { id, service, cluster, ttl });
        try {
          await agent.ask("PUT", "/v1/agent/service/register", signal, instance);
          known();
          using _expected = visibility.expect(id);
          for (let lastMs = host.now();;) {
            await host.sleep(ttl / 3 * (1 - host.random() / 4), signal);
            lastMs = await agent.pass(id, lastMs, ttl, signal);
          }
        } finally {
          await agent.leave(id);
        }
      },
    });
    scope.contribute(healthSources, () => visibility.health());
    return source;
  },
});
export default plugin;

/** Builds a node's service registration. */
function instanceOf(
  self: DiscoveredNode,
  { id, service, cluster, ttl }: { id: string; service: string; cluster: string; ttl: number },
) {
  // Only as many addresses as fit. The rest are learnt from the node itself.
  const addresses = self.addresses.filter((_, i, all) =>
    all.slice(0, i + 1).join(" ").length <= maxValue
  );
  const { host, port } = parseHostPort(parseAddress(addresses[0]!).target);
  return {
    ID: id,
    Name: service,
    Tags: [cluster],
    Address: host,
    Port: port,
    Meta: { ...self.metadata, id: self.id, addresses: addresses.join(" ") },
    Check: {
      TTL: `${ttl}ms`,
      Status: "passing",
      DeregisterCriticalServiceAfter: `${Math.max(60_000, 4 * ttl)}ms`,
    },
  };
}

/** Converts an instance to a node. Returns undefined if it is malformed. */
function entryOf(value: unknown): Entry | undefined {
  const { Service: service, Node: machine } = Object(value);
  const { ID, Address, Port, Meta, Weights, CreateIndex } = Object(service);
  const { id, addresses, ...metadata } = Object(Meta);
  const more = { revision: Number(CreateIndex) || 0, weight: Number(Weights?.Passing) || 1 };
  if (id !== undefined) {
    const node = readRegistration({ id, addresses: String(addresses).split(" "), metadata });
    return node && { node, ...more };
  }
  const host = Address || Object(machine).Address;
  if (typeof ID !== "string" || typeof host !== "string" || !(Port > 0)) return undefined;
  return { node: { addresses: [formatHostPort(host, Number(Port))] }, ...more };
}

/** A client of the Consul agent's HTTP API. */
class Agent {
  readonly origin: string;
  readonly #host: Host;
  readonly #http: HttpClient;
  readonly #token: () => Promise<string | undefined>;

  constructor(
    host: Host,
    http: HttpClient,
    origin: string,
    token: () => Promise<string | undefined>,
  ) {
    this.#host = host;
    this.#http = http;
    this.origin = origin;
    this.#token = token;
  }

  /** Sends a request. Throws for any status other than 200. */
  async ask(
    method: "GET" | "PUT",
    path: string,
    signal: AbortSignal,
    body?: unknown,
    requestTimeoutMs: number = timeoutMs,
  ): Promise<JsonResponse> {
    const token = await this.#token();
    const headers: Record<string, string> = token === undefined ? {} : { "x-consul-token": token };
    const url = this.origin + path;
    const answer = await this.#http.ask({
      url,
      method,
      headers,
      body,
      timeoutMs: requestTimeoutMs,
      signal,
    });
    if (answer.status === 200) return answer;
    const said = typeof answer.body === "string" ? shorten(answer.body.trim(), 200) : "";
    if (answer.status === 403) {
      throw new MycnetError(
        "permission_denied",
        `consul at ${this.origin} returned: ${said} (set tokenPath to a token with ` +
          "service:write on the service, service:read and node:read)",
      );
    }
    throw new MycnetError(
      "internal",
      `consul at ${this.origin} returned ${answer.status}: ${said}`,
    );
  }

  /** Calls `found` with all passing instances, initially and at every change. */
  async follow(
    service: string,
    cluster: string,
    found: (instances: readonly unknown[], headers: Headers) => void,
    signal: AbortSignal,
  ): Promise<void> {
    for (let index = 0;;) {
      const askedMs = this.#host.now();
      const query = new URLSearchParams({
        passing: "true",
        tag: cluster,
        index: `${index}`,
        wait: `${waitMs}ms`,
      });
      const path = `/v1/health/service/${service}?${query}`;
      // The agent adds up to a sixteenth to the wait.
      const requestTimeoutMs = timeoutMs + (index === 0 ? 0 : waitMs * 17 / 16);
      const { headers, body } = await this.ask("GET", path, signal, undefined, requestTimeoutMs);
      if (!Array.isArray(body)) {
        throw new MycnetError(
          "unavailable",
          `${this.origin} is not a Consul agent: check the address option`,
        );
      }
      found(body, headers);
      const next = Math.max(1, Number(headers.get("x-consul-index")) || 0);
      index = next < index ? 0 : next;
      await this.#host.sleep(Math.max(0, askedMs + pauseMs - this.#host.now()), signal);
    }
  }

  /**
   * Refreshes an instance's TTL check. An unreachable agent is tolerated until the TTL has expired.
   * @returns The time of the last successful refresh.
   */
  async pass(id: string, lastMs: number, ttlMs: number, signal: AbortSignal): Promise<number> {
    const nowMs = this.#host.now();
    try {
      await this.ask("PUT", `/v1/agent/check/pass/service:${id}`, signal);
      return nowMs;
    } catch (error) {
      // An agent that answers and refuses has forgotten the instance.
      const silent = ["timeout", "unavailable"].includes(codeOf(error) ?? "");
      if (signal.aborted || !silent || this.#host.now() - lastMs >= ttlMs) throw error;
      return lastMs;
    }
  }

  /** Deregisters an instance. If this fails, the instance expires by itself. */
  async leave(id: string): Promise<void> {
    const patience = new AbortController();
    using _timer = this.#host.after(2000, () => patience.abort());
    await this.ask("PUT", `/v1/agent/service/deregister/${id}`, patience.signal).catch(() => {});
  }
}
