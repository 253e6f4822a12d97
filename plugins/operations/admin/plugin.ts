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
import {
  type Admin,
  admin,
  createLogger,
  definePlugin,
  formatHostPort,
  healthSources,
  type Host,
  type HostPort,
  isWildcard,
  type Needs,
  parseHostPort,
  type Plugin,
  privatePaths,
  type Scope,
  type Settings,
} from "../../../core/mod.ts";
import { deferOnClient, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { ignoreFolder } from "../../shared/storage/state_files.ts";
import { Access, ownToken } from "./access.ts";
import {
  adminNotePath,
  adminTokenPath,
  endedSessionsPath,
  loadToken,
  makeToken,
  noteAddress,
  readToken,
  tokenFiles,
} from "../../shared/http/token_files.ts";
import { AdminServer } from "../../shared/http/server.ts";
import { type AdminConfig, config } from "./config.ts";
import { EndedSessions } from "./ended_sessions.ts";
import { needs } from "./needs.ts";

/** Returns the admin token: configured, read from a file, or generated. */
async function tokenOf(
  host: Host,
  { token, tokenPath, listen }: AdminConfig,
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
  scope: Scope<AdminConfig, Needs>,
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

/**
 * Returns a `fetch` that goes to the plugin's newest instance. An application mounts it once, and
 * would otherwise be left with the tokens of a stopped instance, and without the plugins' routes.
 */
function followReloads(scope: Scope<AdminConfig, Needs>, fetch: Admin["fetch"]): Admin["fetch"] {
  const newest = scope.lasting("fetch", () => ({ fetch }));
  newest.fetch = fetch;
  return (request) => newest.fetch(request);
}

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
    const { stateDir, id } = needs.settings;
    const endedPath = endedSessionsPath(stateDir, id);
    const ended = scope.lasting("ended", () => new EndedSessions(host, endedPath));
    const access = new Access(host, id, config.rate, ended);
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
    if (!config.listen) return { address: undefined, fetch: followReloads(scope, fetch) };

    const served = scope.own(new AdminServer(host, bind, fetch, config.drainTimeout));
    scope.contribute(healthSources, () => served.health());
    const address = `http://${reachable(served.bound)}`;
    scope.own(
      await noteAddress(host, adminNotePath(stateDir, id), {
        address,
        pid: Deno.pid,
        startedAt: needs.control.startedAt,
      }),
    );
    host.log.info("Admin endpoint listening", { address });
    return { address, fetch: followReloads(scope, fetch) };
  },
});

export default adminPlugin;
