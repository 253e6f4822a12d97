/**
 * The `public-gateway` plugin: exposes selected services to browsers and other HTTP clients on a
 * separate address.
 *
 * It shares no port or token with the admin endpoint, so clients can never reach administration.
 * public/access.ts authenticates and authorizes requests, http/calls.ts makes the calls, and
 * public/listener.ts opens and closes the port. `/readyz` is for load balancers.
 *
 * Configuration changes apply from the next request. Only a change of the address, the certificate
 * paths or the connection limit (public/front.ts) restarts the plugin.
 */
import { resolve } from "node:path";
import { tokenFiles } from "../../shared/http/token_files.ts";
import { isInternal, problemOf, problemResponse } from "../../shared/http/problem.ts";
import {
  type Authenticate,
  type PublicGateway,
  publicGateway,
} from "../../../core/contracts/gateway.ts";
import { nodesRemoved } from "../../../core/contracts/identity.ts";
import { nodeControl, privatePaths, settings } from "../../../core/contracts/node.ts";
import { services } from "../../../core/contracts/services.ts";
import { healthSources, metricFamilies } from "../../../core/contracts/telemetry.ts";
import { errorFields } from "../../../core/kernel/host.ts";
import { definePlugin, live, type Plugin, type Scope } from "../../../core/kernel/plugin.ts";
import { RateLimitedLogger } from "../../../core/kit/rate_limited_logger.ts";
import { requestIdHeader } from "../../../core/kit/request_id.ts";
import { isReady } from "../../shared/node/readiness.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { HttpCalls } from "./http/calls.ts";
import { pathOf } from "./http/routes.ts";
import { gatewayKeys } from "./http/idempotency.ts";
import { Access } from "./public/access.ts";
import { type Config, config } from "./public/config.ts";
import { preflight, withCorsHeaders } from "./public/cross_origin.ts";
import { backendAddress } from "./public/front.ts";
import { ListedNames } from "./public/listed_names.ts";
import { type Answer, connectionLimit, Listener } from "./public/listener.ts";
import { requestError } from "../../shared/http/body.ts";

const needs = {
  services,
  settings,
  control: nodeControl,
  unpublishedQueues: live(unpublishedQueues),
};
type GatewayScope = Scope<Config, typeof needs>;

function tokenPaths({ tokens }: Config): string[] {
  return Object.values(tokens).flatMap((it) => it.tokenPath ?? []);
}

/** Creates the request handler, which counts responses by status and never rejects. */
function requestHandler(scope: GatewayScope, calls: HttpCalls, access: () => Access): Answer {
  const { control, settings: { id: node_id } } = scope.needs;
  const log = new RateLimitedLogger(scope.host);
  const counts = new Map<number, number>();
  scope.contribute(metricFamilies, {
    name: "mycnet_gateway_requests_total",
    help: "Requests answered by the public gateway, by HTTP status.",
    type: "counter",
    read: () =>
      Array.from(
        counts,
        ([status, value]) => ({ labels: { node_id, status: `${status}` }, value }),
      ),
  });
  return async (request, peer) => {
    if (request.method !== "POST" && pathOf(request.url) === "/readyz") {
      const serving = isReady(control) && control.health().status !== "unhealthy";
      return new Response(null, { status: serving ? 200 : 503 });
    }
    const requestId = scope.host.id();
    let origin: string | undefined;
    let response: Response;
    try {
      origin = access().originOf(request);
      if (request.method === "OPTIONS") response = preflight(request);
      else {
        const caller = access().callerOf(request, peer);
        const known = caller instanceof Promise ? await caller : caller;
        response = await calls.answer(request, known, requestId);
      }
    } catch (thrown) {
      const error = requestError(thrown, request);
      const problem = isInternal(error) ? problemOf(undefined) : problemOf(error);
      if (problem.status === 500) {
        log.say("error", "Authentication failed", { requestId, ...errorFields(error) });
      }
      response = problemResponse({ ...problem, mayHaveRun: false });
    }
    response.headers.set(requestIdHeader, requestId);
    const { status } = response;
    counts.set(status, (counts.get(status) ?? 0) + 1);
    if (status === 401) response.headers.set("www-authenticate", 'Bearer realm="mycnet"');
    return origin === undefined
      ? response
      : withCorsHeaders(origin, response, access().allowsCredentials);
  };
}

function isListedIn(lists: Iterable<(name: string) => boolean>, name: string): boolean {
  return [...lists].some((has) => has(name));
}

/** Returns a function that checks the names of a configuration, in place of the previous one's. */
function nameChecker(
  scope: GatewayScope,
  hasAuthenticators: () => boolean,
  isUnpublishedQueue: (name: string) => boolean,
): (config: Config) => void {
  const { host, needs: { services, control } } = scope;
  const dependencies = { host, services, hasAuthenticators, isUnpublishedQueue };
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
    const functions = scope.lasting("functions", () => new Set<Authenticate>());
    const hidden = new Set<string>();
    const accessBy = (next: Config) => {
      for (const path of new Set(tokenPaths(next)).difference(hidden)) {
        hidden.add(path);
        scope.contribute(privatePaths, resolve(baseDir, path));
      }
      return new Access(host, baseDir, next, functions);
    };
    let access = accessBy(config);
    await access.tokens.ready;
    const once = scope.lasting("once", () => gatewayKeys(host));
    const isUnpublishedQueue = (name: string) => isListedIn(scope.needs.unpublishedQueues, name);
    const calls = new HttpCalls({
      host,
      services,
      limits: config,
      once,
      namesNodes: false,
      isUnpublishedQueue,
    });
    const answer = requestHandler(scope, calls, () => access);
    const { starting } = scope.needs.control;
    const listener = scope.own(new Listener({ host, config, baseDir, answer, starting }));
    const { address } = listener;
    scope.contribute(healthSources, () => listener.health());
    if (config.tls) scope.contribute(privatePaths, resolve(baseDir, config.tls.keyPath));
    let closed: Promise<void> | undefined;
    const close = () => closed ??= listener.close();
    // A removed node cannot serve calls, and a proxy fails over only from a closed port.
    const closeIfRemoved = () => {
      if (scope.needs.control.health().reports.removal?.status === "unhealthy") void close();
    };
    scope.own(host.on(nodesRemoved, closeIfRemoved));
    closeIfRemoved();
    // Registered after the listener, so that it is disposed first and the last responses can be
    // sent.
    scope.own({
      async [Symbol.asyncDispose]() {
        await close();
        await calls.drain(listener.idle());
      },
    });
    const checkNames = nameChecker(scope, () => functions.size > 0, isUnpublishedQueue);
    checkNames(config);
    scope.onReconfigure((next) => {
      const socket = (it: Config) => JSON.stringify([it.bindAddress, it.tls, connectionLimit(it)]);
      if (socket(next) !== socket(config)) return false;
      access = access.successor = accessBy(next);
      calls.limits = next;
      checkNames(next);
      return true;
    });
    host.log.info(
      starting ? "The gateway will listen once the application has started" : "Gateway listening",
      { address, services: config.services.join(", ") },
    );
    return {
      address,
      use(authenticate) {
        functions.add(authenticate);
        return { [Symbol.dispose]: () => void functions.delete(authenticate) };
      },
    };
  },
});

export default plugin;
