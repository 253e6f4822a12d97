/**
 * Limits remote configuration changes. An operator's token must not give control of the node's
 * machine, or grant access to others.
 *
 * - A plugin's schema lists the fields that may be set remotely (remote_fields.ts). Without such a
 *   list, fields whose names suggest access control are refused.
 * - A plugin that uses files, variables or programs must keep exactly the permissions that its
 *   local configuration gives it, hosts included. If it needs "any" of a kind, no change is
 *   allowed, because its permissions would not reveal the effect.
 * - Authenticators are never changed, and no plugin is replaced by another.
 */
import { isDeepStrictEqual } from "node:util";
import {
  authenticator,
  balancer,
  type Entry,
  isRecord,
  MycnetError,
  type Permissions,
} from "../../mod.ts";
import type { MycnetConfig } from "./options.ts";
import { changedOutside, remoteFieldsOf } from "./remote_fields.ts";

const machinePermissions = ["read", "write", "env", "run", "ffi"] as const;

/** Field names about authorization, authentication and encryption, for plugins that mark no fields. */
const accessFields = [
  ["allow", "callers", "services", "anonymous", "read", "write"],
  ["origins", "allowedHosts", "metadata"],
  ["token", "tokens", "jwt", "proxies", "verifyClient", "checkAckSource"],
  ["insecure", "tls", "minProtocolVersion", "cipherSuites"],
  ["encryptKey", "acceptPlaintext", "sendPlaintext"],
].flat();

/** Returns an entry's access control fields. */
function accessOf(entry: Entry | undefined): Record<string, unknown> {
  const config: { profiles?: object } = entry?.config ?? {};
  return Object.fromEntries([
    ...Object.entries(config).filter(([field]) => accessFields.includes(field)),
    ...Object.entries(config.profiles ?? {})
      .map(([pair, it]) => [`profiles.${pair}.encryption`, it?.encryption]),
  ]);
}

function refuse(message: string): never {
  throw new MycnetError("permission_denied", message, {
    remedy: "Set it in the node's own configuration file.",
  });
}

/** Returns an entry's permissions, or undefined if its configuration is invalid. */
function permissionsOf({ plugin, config = {} }: Entry): Permissions | undefined {
  const parsed = plugin.parse(config);
  return parsed.ok ? plugin.permissions(parsed.value) : undefined;
}

/** True if an entry names servers, and all of them by `https:` URLs. */
function usesOnlyHttps(entry: Entry | undefined): boolean {
  const schemes = JSON.stringify(entry?.config ?? {}).match(/"https?:/gi);
  return schemes?.every((it) => it.toLowerCase() === '"https:') ?? false;
}

function checkFields(before: Entry | undefined, entry: Entry): void {
  const { id, plugin, config = {} } = entry;
  const settable = remoteFieldsOf(plugin);
  // The kernel refuses an invalid configuration with a better message, such as for a misspelt key.
  if (settable !== undefined && plugin.parse(config).ok) {
    const field = changedOutside(settable, before?.config, config);
    if (field !== undefined) refuse(`${id}: ${field} cannot be set remotely`);
    return;
  }
  const [was, is] = [before, entry].map(accessOf);
  const field = Object.keys({ ...was, ...is }).find((it) => !isDeepStrictEqual(was[it], is[it]));
  if (field) refuse(`${id}: ${field} controls access, and cannot be set remotely`);
}

/**
 * @throws `permission_denied` if `wanted` differs from the local configuration in a forbidden way.
 */
export function checkRemoteChange(declared: readonly Entry[], wanted: readonly Entry[]): void {
  for (const { id, plugin, config } of declared) {
    const after = wanted.find((it) => it.id === id);
    if (after && after.plugin !== plugin) refuse(`${id}: "use" cannot be removed remotely`);
    if (plugin.provides.id !== authenticator.id) continue;
    if (after && isDeepStrictEqual(after.config, config)) continue;
    refuse(`${id}: an authenticator cannot be changed remotely`);
  }
  for (const entry of wanted) {
    const before = declared.find(({ id, plugin }) => id === entry.id && plugin === entry.plugin);
    if (before && isDeepStrictEqual(before.config, entry.config)) continue;
    checkFields(before, entry);
    const [had, needs] = [before && permissionsOf(before), permissionsOf(entry)];
    if (needs && usesOnlyHttps(before) && !usesOnlyHttps(entry)) {
      refuse(`${entry.id}: https cannot be switched off remotely`);
    }
    const used = machinePermissions.flatMap((kind) =>
      [had?.[kind] ?? [], needs?.[kind] ?? []].flat()
    );
    if (needs === undefined || used.length === 0) continue;
    if (!Object.values(needs).includes(true) && isDeepStrictEqual(needs, had)) continue;
    refuse(
      `${entry.id}: cannot be set remotely, because it could change or expose the files, ` +
        "environment variables or programs that the plugin uses",
    );
  }
}

/** @throws `permission_denied` if `wanted` turns the default plugins on or off. */
export function checkRemoteDefaults(declared: MycnetConfig, wanted: MycnetConfig): void {
  if (wanted.defaults !== declared.defaults) refuse("defaults cannot be set remotely");
}

/**
 * Checks the balancers that are named at or below the changed `key`. An unknown one elsewhere only
 * degrades the node's health, and must not block other changes.
 * @throws `config_invalid` if no entry provides one of them.
 */
export function checkBalancers(key: string, entries: readonly Entry[]): void {
  const known = entries.filter((it) => it.plugin.provides.id === balancer.id).map((it) => it.id);
  const check = (path: string, name: unknown): void => {
    if (typeof name !== "string" || !`${path}.`.startsWith(`${key}.`)) return;
    // Adaptive balancing works without its plugin.
    if (name === "adaptive" || known.includes(name)) return;
    throw new MycnetError("config_invalid", `${path}: unknown balancer ${JSON.stringify(name)}`, {
      remedy: `Name a built-in balancer, or a configured one: ${known.join(", ") || "none"}.`,
    });
  };
  const config = entries.find(({ id }) => id === "services")?.config;
  if (!isRecord(config)) return;
  check("plugins.services.balancer", config.balancer);
  for (const [service, route] of Object.entries(config.routes ?? {})) {
    if (isRecord(route)) check(`plugins.services.routes.${service}.balancer`, route.balancer);
  }
}
