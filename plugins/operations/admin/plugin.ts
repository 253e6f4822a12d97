/**
 * The `admin` plugin: a node's HTTP endpoint for operators, scripts and the command line.
 *
 * - It always requires a bearer token. The token is configured, read from the file that
 *   `mycnet init` created, or generated at the first start.
 * - It listens on loopback. Other addresses require `insecure: true`, because plain HTTP exposes
 *   the token to the network.
 * - Other plugins add routes by contributing `adminRoutes`. Neither side depends on the other.
 * - Responses are computed on request.
 * - Its address is written to the state folder, where the command line finds it.
 * - With `listen: false` it opens no socket and serves only in-process requests.
 */
import { resolve } from "node:path";
import { z } from "zod";
import {
  type Admin,
  admin,
  adminRoutes,
  bindField,
  boundedInt,
  createLogger,
  definePlugin,
  delivery,
  duration,
  formatHostPort,
  healthSources,
  type Host,
  type HostPort,
  isLoopback,
  isWildcard,
  live,
  memberStates,
  type Needs,
  nodeControl,
  parseHostPort,
  peers,
  type Plugin,
  privatePaths,
  type Scope,
  services,
  type Settings,
  settings,
  stringUpTo,
  views,
} from "../../../core/mod.ts";
import { deferOnClient, deferredParts, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { loopStalls } from "../../shared/node/loop_stalls.ts";
import { ignoreFolder } from "../../shared/storage/state_files.ts";
import { Access, ownToken } from "./access.ts";
import {
  adminNotePath,
  adminTokenPath,
  isToken,
  loadToken,
  makeToken,
  noteAddress,
  readToken,
  tokenFiles,
} from "../../shared/http/token_files.ts";
import { AdminServer } from "../../shared/http/server.ts";
import { applicationSources } from "../../shared/views/application_status.ts";

const config = z.strictObject({
  bindAddress: bindField().default("127.0.0.1:7080")
    .describe("The address to listen on. Port 0 picks a free port."),
  insecure: z.boolean().default(false)
    .describe(
      "Allows a non-loopback address. The endpoint uses plain HTTP, so tokens can be intercepted.",
    ),
  allowedHosts: z.array(stringUpTo(253)).max(32).default([])
    .describe("Host names accepted in the Host header, in addition to localhost."),
  token: z.string()
    .refine(isToken, "must be 16 to 512 letters, digits and -._~+/=")
    .optional()
    .describe("The admin bearer token. Prefer tokenPath, which keeps it out of the configuration."),
  tokenPath: z.string().optional()
    .describe(
      "The file that contains the admin token. Default: admin.token in the node's state folder.",
    ),
  tokens: z.record(
    z.string().regex(
      /^(?!admin$)[\w-]{1,32}$/,
      "must be 1 to 32 letters, digits, _ or -, and must not be admin",
    ),
    z.strictObject({
      scope: z.enum(["read", "operate"]).default("read").describe(
        "The token's scope: `read` or `operate`.",
      ),
      tokenPath: z.string().describe(
        "The file that contains the token. It is created at startup if missing, and reloaded " +
          "every second.",
      ),
    }),
  ).default({}).describe(
    "Additional tokens, by name. The timeline shows the name with each action.",
  ),
  rate: z.strictObject({
    perSecond: z.number().positive().default(100).describe(
      "The sustained rate, in requests per second.",
    ),
    burst: boundedInt(1).default(500).describe("The maximum burst, in requests."),
  }).prefault({}).describe("The rate limit for each additional token and for browser sessions."),
  bodyTimeout: duration("10s", { minMs: 1 }).describe("The timeout for receiving a request body."),
  drainTimeout: duration("5s", { maxMs: 25_000 })
    .describe("How long to wait for in-flight requests when the endpoint stops."),
  listen: z.boolean().default(true)
    .describe("If false, opens no socket and serves only in-process requests."),
}).superRefine(({ bindAddress, insecure, listen }, context) => {
  if (!listen || insecure) return;
  const { host } = parseHostPort(bindAddress);
  if (isLoopback(host)) return;
  context.addIssue({
    code: "custom",
    path: ["bindAddress"],
    message: `${bindAddress} is not a loopback address, and the admin endpoint uses plain HTTP; ` +
      "set insecure to true, or listen on loopback behind a TLS proxy",
  });
});

/** Returns the admin token: configured, read from a file, or generated. */
async function tokenOf(
  host: Host,
  { token, tokenPath, listen }: z.output<typeof config>,
  { stateDir, baseDir, id }: Settings,
): Promise<string> {
  if (token !== undefined) return token;
  if (tokenPath !== undefined) return await loadToken(host, resolve(baseDir, tokenPath));
  // Without a socket there are no outside clients, and the simulator has no files.
  if (!listen) return makeToken(host);
  const own = await loadToken(host, adminTokenPath(stateDir, id), true);
  // If this write fails, so did the token's, which has been logged.
  await ignoreFolder(stateDir).catch(() => {});
  return own;
}

/**
 * Loads the tokens into `access`. After the first request, their files are reloaded every second.
 */
async function keepTokens(
  scope: Scope<z.output<typeof config>, Needs>,
  settings: Settings,
  access: Access,
): Promise<void> {
  const { host, config } = scope;
  const { baseDir, stateDir, id } = settings;
  const own = {
    name: ownToken,
    scope: "operate" as const,
    token: await tokenOf(host, config, settings),
  };
  const ownPath = resolve(baseDir, config.tokenPath ?? adminTokenPath(stateDir, id));
  if (config.tokenPath !== undefined) scope.contribute(privatePaths, ownPath);
  const others = await Promise.all(
    Object.entries(config.tokens).map(async ([name, it]) => {
      const path = resolve(baseDir, it.tokenPath);
      scope.contribute(privatePaths, path);
      return { name, scope: it.scope, path, token: await loadToken(host, path) };
    }),
  );
  access.setTokens([own, ...others]);
  if (!config.listen) return;
  // Problems with a file were logged at startup.
  const read = (path: string) =>
    readToken({ log: createLogger(() => {}) }, path).catch(() => undefined);
  const reload = async () => {
    // Keep the node's own token if its file is gone. Otherwise every client could be locked out.
    own.token = config.token ?? await read(ownPath) ?? own.token;
    for (const it of others) it.token = await read(it.path) ?? "";
    access.setTokens([own, ...others.filter(({ token }) => token !== "")]);
  };
  const poll = async () => {
    access.refresh = undefined;
    while (await host.sleep(1000, scope.signal).then(() => true, () => false)) await reload();
  };
  let firstRead: Promise<void> | undefined;
  let polling: Promise<void> | undefined;
  access.refresh = () => firstRead ??= reload().then(() => void (polling = poll()));
  scope.own({ [Symbol.asyncDispose]: async () => await firstRead?.then(() => polling) });
}

/**
 * Formats a bound address for local clients. A wildcard cannot be dialled, so it becomes loopback.
 */
function reachable({ host, port }: HostPort): string {
  const loopback = host.includes(":") ? "::1" : "127.0.0.1";
  return formatHostPort(isWildcard(host) ? loopback : host, port);
}

const needs = {
  settings,
  control: nodeControl,
  peers: live(peers),
  services: live(services),
  delivery: live(delivery),
  views: live(views),
  routes: live(adminRoutes),
  parts: live(deferredParts),
  states: live(memberStates),
  stalls: live(loopStalls),
  application: live(applicationSources),
};

/** The scope of this plugin, for its parts. */
export type AdminPluginScope = Scope<z.output<typeof config>, typeof needs>;

const endpointModule = lazyModule(() => import("./endpoint.ts"));

/** The `admin` plugin, which serves the node's HTTP admin endpoint. */
export const adminPlugin: Plugin<Admin> = definePlugin({
  name: "admin",
  summary:
    "Admin HTTP endpoint on loopback: health, peers, topology, and the routes of other plugins.",
  provides: admin,
  needs,
  config: config.meta({
    "x-remote": ["bindAddress", "rate", "bodyTimeout", "drainTimeout", "listen"],
  }),
  permissions: ({ bindAddress, listen, tokenPath, tokens }) => {
    const paths = [{ tokenPath }, ...Object.values(tokens)].flatMap((it) => it.tokenPath ?? []);
    return {
      ...(listen ? { net: [bindAddress] } : {}),
      ...(paths.length === 0 ? {} : { read: tokenFiles(paths), write: tokenFiles(paths) }),
    };
  },
  async setup(scope) {
    const { host, needs, config } = scope;
    const { host: named, port } = parseHostPort(config.bindAddress);
    const bind = { host: named === "" ? "0.0.0.0" : named, port };
    const access = new Access(host, needs.settings.id, config.rate);
    await keepTokens(scope, needs.settings, access);
    const app = await deferOnClient(
      scope,
      needs.settings,
      endpointModule,
      (it) => it.startApp(scope, access, bind),
    );
    const fetch = async (request: Request): Promise<Response> => {
      if (needs.parts.size > 0) await startAll(needs.parts);
      return await (app.current ?? await app.get()).fetch(request);
    };
    if (!config.listen) return { address: undefined, fetch };

    const served = scope.own(new AdminServer(host, bind, fetch, config.drainTimeout));
    scope.contribute(healthSources, () => served.health());
    const address = `http://${reachable(served.bound)}`;
    const { stateDir, id } = needs.settings;
    scope.own(
      await noteAddress(host, adminNotePath(stateDir, id), {
        address,
        pid: Deno.pid,
        startedAt: needs.control.startedAt,
      }),
    );
    host.log.info("Admin endpoint listening", { address });
    return { address, fetch };
  },
});

export default adminPlugin;
