/**
 * The `public-gateway` plugin: exposes selected services to browsers and other HTTP clients on a
 * separate address.
 *
 * It shares no port or token with the admin endpoint, so clients can never reach administration.
 * public/access.ts authenticates and authorizes requests, http/calls.ts makes the calls,
 * public/listener.ts opens and closes the port, and socket/ carries streams over WebSockets. `/readyz` is for load balancers.
 *
 * Configuration changes apply from the next request. Only a change of the address, the certificate
 * paths or the connection limit (public/front.ts) restarts the plugin.
 */
import { resolve } from "node:path";
import {
  definePlugin,
  healthSources,
  holders,
  live,
  metricFamilies,
  nodeControl,
  nodesRemoved,
  type Plugin,
  privatePaths,
  type PublicGateway,
  publicGateway,
  type ReloadGuard,
  reloadGuards,
  sameRaw,
  type Scope,
  services,
  settings,
  type SocketHolder,
} from "../../../core/mod.ts";
import { usualDrainMs } from "../../../core/node/drain.ts";
import { tokenFiles } from "../../shared/http/token_files.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { HttpCalls } from "./http/calls.ts";
import { OwnAuthenticators } from "./public/own_authenticators.ts";
import { Access } from "./public/access.ts";
import { closedHealth } from "./public/closed_health.ts";
import { type Config, config } from "./public/config.ts";
import { backendAddress } from "./public/front.ts";
import { ListedNames } from "./public/listed_names.ts";
import { type Answer, connectionLimit, Listener, readKeyPair } from "./public/listener.ts";
import { Mount } from "./public/mount.ts";
import { Requests } from "./public/requests.ts";
import type { Forward } from "./socket/forwarding.ts";
import { checkRebind } from "../../shared/network/listening.ts";
import { credentialHider } from "../../shared/certificates/private_files.ts";

const needs = {
  services,
  settings,
  control: nodeControl,
  unpublishedQueues: live(unpublishedQueues),
};
type GatewayScope = Scope<Config, typeof needs>;

/** The time that a stop leaves for closing connections, beyond the drain timeout, in ms. */
const closeMs = 20_000;

/** Returns the limits. The default drain timeout follows a reload of `services`. */
function limitsOf(scope: GatewayScope, config: Config = scope.config) {
  return {
    ...config,
    get drainTimeout(): number {
      return config.drainTimeout ?? scope.needs.services.drainTimeoutMs ?? usualDrainMs;
    },
  };
}

function tokenPaths({ tokens }: Config): string[] {
  return Object.values(tokens).flatMap((it) => it.tokenPath ?? []);
}

/** Opens the port. A reload may name other certificate files without closing it. */
function openListener(
  scope: GatewayScope,
  answer: Answer,
  starting: Promise<void> | undefined,
): Listener {
  const { host, config, needs: { settings: { baseDir } } } = scope;
  const hide = credentialHider(scope, baseDir);
  hide({ keyPath: config.tls?.keyPath });
  const listener = new Listener({ host, config, baseDir, answer, starting });
  scope.onReconfigure((next) => {
    const socket = (it: Config) =>
      JSON.stringify([it.bindAddress, it.listen, !it.tls, connectionLimit(it)]);
    if (socket(next) !== socket(config)) return false;
    hide({ keyPath: next.tls?.keyPath });
    listener.reconfigure(next);
    return true;
  });
  return listener;
}

/** Keeps a reload from closing the port while clients use it. */
function guardOf(
  { config, needs }: GatewayScope,
  calls: HttpCalls,
  requests: Requests,
): ReloadGuard {
  return {
    holds: () => calls.size + requests.sockets.size > 0 ? "calls or WebSockets" : undefined,
    check(next: Config) {
      if (next.listen) checkRebind(config.bindAddress, next.bindAddress);
      if (next.tls && !sameRaw(next.tls, config.tls)) readKeyPair(needs.settings.baseDir, next.tls);
    },
  };
}

interface GatewayParts {
  readonly listener: Listener;
  readonly mount: Mount;
  readonly requests: Requests;
  readonly calls: HttpCalls;
}

/** Stops taking requests when the node or the plugin stops, or the node is removed. */
function closeOnStop(
  scope: GatewayScope,
  { listener, mount, requests, calls }: GatewayParts,
): void {
  const { sockets } = requests;
  let closed: Promise<void> | undefined;
  const closePort = (): Promise<void> => closed ??= listener.close();
  const close = (): Promise<void> => {
    mount.close(requests);
    return closePort();
  };
  const idle = (): Promise<void> => listener.idle().then(() => calls.idle());
  const holder: SocketHolder = {
    stage: "ingress",
    get drainTimeoutMs(): number {
      return limitsOf(scope).drainTimeout + closeMs;
    },
    holdings: () => [],
    drainSockets: () => sockets.drain(),
    // The mount stays open for the requests that the application's own server has accepted.
    async handOver() {
      await closePort();
      await calls.awaitOpenCalls(idle());
    },
  };
  scope.contribute(holders, holder);
  // A removed node cannot serve calls, and a proxy fails over only from a closed port.
  const closeIfRemoved = (): void => {
    if (scope.needs.control.health().reports.removal?.status === "unhealthy") void close();
  };
  scope.own(scope.host.on(nodesRemoved, closeIfRemoved));
  closeIfRemoved();
  // Registered after the listener, so that it is disposed first and the last responses can be sent.
  scope.own({
    async [Symbol.asyncDispose]() {
      await sockets.drain(); // First, because Deno closes a server's WebSockets with its port.
      await close();
      await calls.drain(idle());
      sockets.close();
    },
  });
}

function isUnused({ listen, services }: Config): boolean {
  return !listen && services.length === 0;
}

function startMessage({ listen }: Config, isStarting: boolean): string {
  if (!listen) return "The gateway takes requests from the application's server";
  return isStarting
    ? "The gateway will listen once the application has started"
    : "Gateway listening";
}

function contributeMetrics(scope: GatewayScope, requests: Requests): void {
  const { id: node_id } = scope.needs.settings;
  scope.contribute(metricFamilies, {
    name: "mycnet_gateway_requests_total",
    help: "Requests answered by the public gateway, by HTTP status.",
    type: "counter",
    read: () =>
      Array.from(
        requests.counts,
        ([status, value]) => ({ labels: { node_id, status: `${status}` }, value }),
      ),
  });
  scope.contribute(metricFamilies, {
    name: "mycnet_gateway_websockets",
    help: "WebSockets that are open at the public gateway.",
    type: "gauge",
    read: () => [{ labels: { node_id }, value: requests.sockets.size }],
  });
}

function isListedIn(lists: Iterable<(name: string) => boolean>, name: string): boolean {
  return [...lists].some((has) => has(name));
}

/** Returns a function that checks the names of a configuration, in place of the previous one's. */
function nameChecker(
  scope: GatewayScope,
  isUnpublishedQueue: (name: string) => boolean,
): (config: Config) => void {
  const { host, needs: { services, control } } = scope;
  const dependencies = { host, services, isUnpublishedQueue };
  let current: ListedNames | undefined;
  scope.own({ [Symbol.dispose]: () => current?.[Symbol.dispose]() });
  return (config) => {
    current?.[Symbol.dispose]();
    current = new ListedNames(dependencies, config, control.starting);
  };
}

/** The plugin. */
const plugin: Plugin<PublicGateway> = definePlugin({
  name: "public-gateway",
  summary: "Exposes selected services to HTTP clients on a separate address.",
  provides: publicGateway,
  needs,
  config: config.meta({
    "x-remote": [
      "bindAddress",
      "rate",
      "maxConnections",
      "maxTimeout",
      "maxCalls",
      "maxStreams",
      "maxBodyBytes",
      "drainTimeout",
    ],
  }),
  permissions: (it) => ({
    net: [
      it.bindAddress,
      ...(connectionLimit(it) ? [backendAddress.host] : []),
      ...(it.jwt?.jwksUrl ? [new URL(it.jwt.jwksUrl).host] : []),
    ],
    read: [...tokenFiles(tokenPaths(it)), ...Object.values(it.tls ?? {})],
    write: tokenFiles(tokenPaths(it)),
  }),
  async setup(scope) {
    const { host, config, needs: { services, settings: { baseDir } } } = scope;
    const authenticators = scope.lasting("authenticators", () => new OwnAuthenticators(host));
    const hidden = new Set<string>();
    const accessBy = (next: Config) => {
      for (const path of new Set(tokenPaths(next)).difference(hidden)) {
        hidden.add(path);
        scope.contribute(privatePaths, resolve(baseDir, path));
      }
      return new Access(host, baseDir, next, authenticators.functions, (): Mount => mount);
    };
    let access = accessBy(config);
    await access.tokens.ready;
    const isUnpublishedQueue = (name: string) => isListedIn(scope.needs.unpublishedQueues, name);
    const calls = new HttpCalls({
      host,
      services,
      limits: limitsOf(scope),
      namesNodes: false,
      isStarting: () => scope.needs.control.starting !== undefined,
      isUnpublishedQueue,
    });
    const { control, control: { starting } } = scope.needs;
    const forward: Forward = (...args) => mount.forward(...args);
    const requests = new Requests({ host, control, calls, forward, access: () => access });
    contributeMetrics(scope, requests);
    scope.contribute(reloadGuards, guardOf(scope, calls, requests));
    const mount: Mount = scope.lasting("mount", () => new Mount(host, requests));
    const answer: Answer = (request, peer) => mount.answer(requests, request, peer);
    const listener = scope.own(openListener(scope, answer, starting));
    const { address } = listener;
    scope.contribute(healthSources, () => listener.health());
    scope.contribute(healthSources, () => closedHealth(services, access.config));
    mount.open(requests, starting);
    closeOnStop(scope, { listener, mount, requests, calls });
    const checkNames = nameChecker(scope, isUnpublishedQueue);
    checkNames(config);
    scope.onReconfigure((next) => {
      access = access.successor = accessBy(next);
      calls.limits = limitsOf(scope, next);
      checkNames(next);
      return true;
    });
    host.log[isUnused(config) ? "debug" : "info"](
      startMessage(config, starting !== undefined),
      { address, services: config.services.join(", ") },
    );
    return {
      address,
      get isUnused() {
        return isUnused(access.config);
      },
      fetch: mount.fetch,
      serve: (handler) => mount.serve(handler),
      use: (authenticate) => authenticators.use(authenticate),
    };
  },
});

export default plugin;
