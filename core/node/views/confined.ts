/**
 * Whoever sets a value from afar steers the node, and is not to have its machine: a shared folder
 * takes programs, and a variable that is named as a token is sent to whichever server is named.
 *
 * Plugins say what they need of the machine. One that touches files, variables or programs must
 * need just what it needs as declared, hosts included. Where it needs "any" of a kind, that tells
 * nothing of what a change does, so its whole configuration stays as declared.
 *
 * Nor is he to let anybody in, himself included once his token is withdrawn. So authenticators stay as
 * declared, and in any plugin the fields whose names say that they are about access.
 */
import { isDeepStrictEqual } from "node:util";
import { authenticator } from "../../contracts/identity.ts";
import { MycnetError } from "../../kernel/errors.ts";
import type { Entry } from "../../kernel/plan.ts";
import type { Permissions } from "../../kernel/plugin.ts";

const ofMachine = ["read", "write", "env", "run", "ffi"] as const;

/** Who may do what; how that is proved; and how well it is kept from others. */
const ofAccess = [
  [
    "allow",
    "callers",
    "services",
    "anonymous",
    "read",
    "write",
    "origins",
    "allowedHosts",
    "metadata",
  ],
  ["token", "tokens", "jwt", "proxies", "verifyClient", "checkAckSource"],
  ["insecure", "tls", "minProtocolVersion", "cipherSuites"],
  ["encryptKey", "acceptPlaintext", "sendPlaintext"],
].flat();

/** What an entry says about access, by field. */
function accessOf(entry: Entry | undefined): Record<string, unknown> {
  const config: { profiles?: object } = entry?.config ?? {};
  return Object.fromEntries([
    ...Object.entries(config).filter(([field]) => ofAccess.includes(field)),
    ...Object.entries(config.profiles ?? {})
      .map(([pair, it]) => [`profiles.${pair}.encryption`, it?.encryption]),
  ]);
}

function refuse(message: string): never {
  throw new MycnetError("permission_denied", message, {
    remedy: "Write it into the node's own configuration file.",
  });
}

/** None for a configuration that the kernel will refuse. */
function permissionsOf({ plugin, config = {} }: Entry): Permissions {
  const parsed = plugin.parse(config);
  return parsed.ok ? plugin.permissions(parsed.value) : {};
}

/** @throws `permission_denied` if what is wanted differs from what is declared in one of these ways. */
export function checkConfined(declared: readonly Entry[], wanted: readonly Entry[]): void {
  for (const { id, plugin, config } of declared) {
    if (plugin.provides.id !== authenticator.id) continue;
    if (wanted.some((it) => it.id === id && isDeepStrictEqual(it.config, config))) continue;
    refuse(`${id}: an authenticator is not changed from afar`);
  }
  for (const entry of wanted) {
    const before = declared.find(({ id, plugin }) => id === entry.id && plugin === entry.plugin);
    if (before && isDeepStrictEqual(before.config, entry.config)) continue;
    const [was, is] = [before, entry].map(accessOf);
    const field = Object.keys({ ...was, ...is }).find((it) => !isDeepStrictEqual(was[it], is[it]));
    if (field) refuse(`${entry.id}: ${field} is about access, which is not changed from afar`);
    const needs = permissionsOf(entry);
    if (!ofMachine.some((kind) => needs[kind] === true || needs[kind]?.length)) continue;
    const isExact = !Object.values(needs).includes(true);
    if (before && isExact && isDeepStrictEqual(needs, permissionsOf(before))) continue;
    refuse(
      `${entry.id}: this could change which files, variables or programs it uses, or for whom`,
    );
  }
}
