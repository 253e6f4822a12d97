/**
 * The `identity` plugin: provides the node's identity, and signs and verifies with it.
 *
 * By default it loads the certificate, key and CAs that `mycnet init` created, and refuses to start
 * if they are missing or do not match the node's settings. It reloads the files when they change,
 * and uses synchronous node:crypto. Health is degraded when the certificate nears its expiry, and
 * unhealthy afterwards. With `insecure: true` nodes are unauthenticated: nothing is signed, and
 * claimed identities are trusted.
 *
 * In both modes, if the node has a folder in the state folder, a lock there prevents a second
 * process with the same id, and the generation grows from run to run regardless of the clock. The
 * folder is not created for this purpose: an unauthenticated node without one relies on the clock.
 * A full or read-only disk only degrades health.
 */
import { formatSpiffeId, type NodeDescription, samePrincipal } from "@mycnet/protocols/identity";
import { Removals } from "@mycnet/protocols/removals";
import { z } from "zod";
import {
  bindMethods,
  codeOf,
  definePlugin,
  errorCodes,
  type HealthReport,
  healthSources,
  type Host,
  type Identity,
  identity,
  MycnetError,
  nonEmptyString,
  type Plugin,
  type Proof,
  readText,
  reloadGuards,
  sameExcept,
  type Scope,
  type Settings,
  settings,
  settingsChanged,
  textOf,
  type Verdict,
} from "../../../core/mod.ts";
import {
  clusterPaths,
  isUsableFolder,
  nodePaths,
  sealSecrets,
  secretPaths,
} from "../../shared/storage/state_files.ts";
import { hiddenKeyWarning } from "../../shared/storage/sealing.ts";
import { clockToleranceMs, dateProblem, validFrom } from "../../shared/certificates/chain.ts";
import {
  credentialPaths,
  type LoadedCredentials,
  parsePem,
} from "../../shared/certificates/credentials.ts";
import { CertifiedIdentity } from "./certified.ts";
import { checkFolderFormats } from "./folder_formats.ts";
import { type Generation, nextGeneration } from "./generation.ts";
import { certifySelf } from "./intermediate.ts";
import { lockNode } from "./lock.ts";
import { readRemoved } from "../../shared/node/removed_nodes.ts";
import { settingsChecks } from "../../shared/node/settings_checks.ts";
import { LocalDescription } from "./self.ts";
import {
  type CredentialWatcher,
  loadAccepted,
  watchCredentials,
} from "../../shared/certificates/watcher.ts";
import { credentialFields, credentialHider } from "../../shared/certificates/private_files.ts";

// Plugins receive an instance, and may destructure its methods.
bindMethods(Removals);

const config = z.strictObject({
  insecure: z.boolean().default(false).describe(
    "Do not authenticate nodes: accept the identity they claim. Use only if every machine " +
      "and user on the network is trusted.",
  ),
  folder: z.boolean().default(true).describe(
    "Keep a lock file and the generation in nodes/<id> of the state folder, if it exists. " +
      "Setting this to false has an effect only with insecure.",
  ),
  certPath: nonEmptyString().optional().describe(
    "Path of the node's certificate and intermediates (PEM). Default: nodes/<id>/cert.pem in " +
      "the state folder.",
  ),
  keyPath: nonEmptyString().optional().describe(
    "Path of the certificate's private key (PKCS#8 PEM). Default: nodes/<id>/key.pem in the " +
      "state folder.",
  ),
  caCertPath: nonEmptyString().optional().describe(
    "Path of the cluster's CA certificates (PEM). Default: ca.pem in the state folder.",
  ),
});

/** Renewal is overdue when less than this fraction of a certificate's lifetime remains. */
const overdueShare = 0.1;

/** The identity plugin. It is always present. */
export const identityPlugin: Plugin<Identity> = definePlugin({
  name: "identity",
  summary: "Provides the node's identity from its certificate.",
  provides: identity,
  needs: { settings },
  config: config.meta({ "x-remote": ["folder"] }),
  permissions: ({ insecure, certPath, keyPath, caCertPath }) =>
    insecure ? {} : { read: [certPath, keyPath, caCertPath].filter((path) => path !== undefined) },
  async setup(scope) {
    const { config, needs: { settings }, host, own, contribute, lasting } = scope;
    const files = nodePaths(settings.stateDir, settings.id);
    // A reload keeps the generation, because other nodes see the same process run.
    const starts = lasting("starts", () => new Map<string, number>());
    const node = `${settings.cluster}/${settings.id}`;
    const begin = async (kept: boolean): Promise<LocalDescription> => {
      let generation: Generation | undefined;
      if (kept) {
        own(await lockNode(files.lock, settings.id, host));
        const problem = await encryptSecrets(settings, host);
        if (problem !== undefined) contribute(healthSources, () => problem);
        const drawn = generation = own(
          await nextGeneration(files.generation, host, starts.get(node)),
        );
        contribute(healthSources, () => keptReport(files.dir, drawn));
      }
      const value = generation?.value ?? starts.get(node) ?? Math.floor(host.wallTime());
      starts.clear();
      starts.set(node, value);
      const keep = (value: number) => {
        starts.set(node, value);
        generation?.raise(value);
      };
      const self = own(new LocalDescription({ host, settings, generation: value, keep }));
      own(host.on(settingsChanged, () => self.update()));
      return self;
    };
    const removals = lasting("removals", () => new Removals());
    if (config.insecure) {
      const kept = config.folder && isUsableFolder(files.dir);
      if (kept) await checkFolderFormats(settings.stateDir, [settings.id]);
      if (kept) removals.add((await readRemoved(files.removed, host)).removed, () => true);
      return new UnauthenticatedIdentity(await begin(kept), removals, kept ? files.dir : undefined);
    }
    await checkFolderFormats(settings.stateDir, [settings.id]);
    removals.add((await readRemoved(files.removed, host)).removed, () => true);
    const refuse = (loaded: LoadedCredentials) => nameProblem(settings, loaded);
    const paths = credentialPaths(config, settings);
    const watch = () => watchCredentials({ paths, host, refuse });
    const watcher = own(
      await watch().catch(async (error) => {
        if (paths.certPath === files.certificate && await revive(settings, host)) {
          return await watch();
        }
        if (codeOf(error) !== "identity_missing") throw await withValidFrom(error, paths, host);
        const remedy = await remedyForMissing(settings);
        throw new MycnetError("identity_missing", textOf(error), { cause: error, remedy });
      }),
    );
    const problem = refuse(watcher.current);
    if (problem !== undefined) throw new MycnetError("identity_invalid", problem);
    contribute(healthSources, () => credentialsReport(watcher, settings.id, host.wallTime()));
    followReloads(scope, watcher);
    return new CertifiedIdentity(await begin(true), watcher, host, removals, files.dir);
  },
});

export default identityPlugin;

/** Switches to other certificate files without a restart, and refuses settings that have none. */
function followReloads(
  scope: Scope<z.output<typeof config>, { settings: typeof settings }>,
  watcher: CredentialWatcher,
): void {
  const { host, needs: { settings } } = scope;
  const hide = credentialHider(scope, settings.baseDir);
  hide(scope.config);
  scope.contribute(reloadGuards, {
    check: (next: typeof scope.config) => watcher.prepare(credentialPaths(next, settings)),
  });
  // A certificate and its key change together, so the paths are always those of `wanted`.
  scope.onReconfigure((next, wanted = next) => {
    if (!sameExcept(next, scope.config, credentialFields)) return false;
    hide(wanted);
    return watcher.switchTo(credentialPaths(wanted, settings));
  });
  scope.contribute(settingsChecks, async (fixed) => {
    const next = { ...settings, ...fixed };
    const paths = credentialPaths(scope.config, next);
    await loadAccepted({ paths, host, refuse: (it) => nameProblem(next, it) });
  });
}

/**
 * Encrypts the secrets in the state folder if a key is configured. Returns a health report on
 * failure.
 */
async function encryptSecrets(
  { stateDir, id }: Settings,
  host: Host,
): Promise<HealthReport | undefined> {
  const hidden = hiddenKeyWarning();
  if (hidden !== undefined) host.log.warn("The state folder is not encrypted", { reason: hidden });
  try {
    await sealSecrets(secretPaths(stateDir, id), host);
    return undefined;
  } catch (error) {
    // A mycnet error code means that the configured key is unavailable. System errors have other
    // codes.
    if (Object.hasOwn(errorCodes, codeOf(error) ?? "")) throw error;
    const reason = `secrets in ${stateDir} are not rewritten under the state key yet: ${
      textOf(error)
    }`;
    host.log.error("Failed to encrypt secrets; will retry at the next start", { reason });
    return { status: "degraded", reason };
  }
}

/**
 * Advice on getting this node's credentials. A plain `mycnet init` would create another node, or a
 * second cluster.
 */
async function remedyForMissing({ stateDir, id }: Settings): Promise<string> {
  const { cluster, authority, authorityKey } = clusterPaths(stateDir);
  const exists = (path: string) => Deno.stat(path).then(() => true, () => false);
  const init = `mycnet init --id ${id}`;
  if (!await exists(cluster)) {
    return `To join a cluster, run \`mycnet invite\` on one of its full nodes, then \`mycnet join\` ` +
      `here. To create a cluster, run \`${init}\`. If this node has run from another folder, set ` +
      "node.stateDir to its existing state folder instead.";
  }
  if (!await exists(authority)) {
    return `Copy ${authority} from the machine where the cluster was created.`;
  }
  return await exists(authorityKey)
    ? `Issue credentials with \`${init}\`, or select one of the nodes in ${stateDir} with --id.`
    : `Issue credentials with \`${init}\` where the cluster was created, and copy nodes/${id} ` +
      "here.";
}

/**
 * Renews a full node's certificate that expired while it was stopped, with its own intermediate CA.
 * Returns false if the certificate has not expired or cannot be renewed.
 */
async function revive(settings: Settings, host: Host): Promise<boolean> {
  if (settings.type !== "sclerotia") return false;
  const { certificate } = nodePaths(settings.stateDir, settings.id);
  try {
    const chain = parsePem(await readText(certificate, { lossy: true }), certificate);
    const problem = chain.map((it) => dateProblem(it, host.wallTime())).find((it) => it);
    if (problem === undefined) return false;
    await certifySelf(settings, host);
    host.log.warn("Renewed the node certificate with this node's own CA", {
      reason: `it ${problem}`,
    });
    return true;
  } catch (error) {
    host.log.debug("Cannot issue this node's certificate locally", { error: textOf(error) });
    return false;
  }
}

/** Adds when the certificate becomes valid, if that is ahead. A starting node waits until then. */
async function withValidFrom(
  error: unknown,
  { certPath }: { readonly certPath: string },
  host: Host,
): Promise<unknown> {
  const chain = await readText(certPath, { lossy: true }).then((it) => parsePem(it, certPath))
    .catch(() => []);
  const details = { validFrom: Math.max(...chain.map((it) => validFrom(it))) };
  if (details.validFrom <= host.wallTime()) return error;
  const remedy = "Set this machine's clock.";
  return new MycnetError("identity_invalid", textOf(error), { cause: error, details, remedy });
}

/** Why a certificate does not match this node's settings, or undefined if it does. */
function nameProblem(settings: Settings, { principal }: LoadedCredentials): string | undefined {
  if (samePrincipal(settings, principal)) return undefined;
  return `the certificate is for ${formatSpiffeId(principal)}, but the node is configured as ` +
    `${formatSpiffeId(settings)}: correct node.id, node.type or node.cluster, or issue a ` +
    `certificate with \`mycnet init\``;
}

function credentialsReport(watcher: CredentialWatcher, id: string, nowMs: number): HealthReport {
  const expiry = expiryReport(watcher.current, id, nowMs);
  if (expiry.status !== "healthy" || watcher.problem === undefined) return expiry;
  const reason =
    `${watcher.problem}; the node uses its previous credentials, but would not restart`;
  return { status: "degraded", reason };
}

/** Reports a certificate that is near or past its expiry, with the remedy. */
function expiryReport(loaded: LoadedCredentials, id: string, nowMs: number): HealthReport {
  const { validFrom, expiresAt, endsWithAuthority } = loaded;
  // mycnet backdates the start of its certificates. That time is no part of their life.
  const validMs = expiresAt - validFrom;
  const lifeMs = validMs > clockToleranceMs ? validMs - clockToleranceMs : validMs;
  if (expiresAt - nowMs >= lifeMs * overdueShare) return { status: "healthy" };
  const expired = nowMs > expiresAt;
  const what = endsWithAuthority ? "the CA of the node's certificate" : "the node's certificate";
  const when = `${expired ? "expired" : "expires"} at ${new Date(expiresAt).toISOString()}`;
  // Where the cluster was created, `mycnet init` would make a new full node of a joined node's id.
  const how = endsWithAuthority
    ? "`mycnet certs` on this machine shows how"
    : `\`mycnet invite --id ${id}\` on a full node, then \`mycnet join <token> --id ${id}\` here, ` +
      `or \`mycnet init --id ${id} --force\` here if this machine has ca.key`;
  return {
    status: expired ? "unhealthy" : "degraded",
    reason: `${what} ${when}; renew it: ${how}`,
  };
}

/** Reports whether the generation has been persisted. */
function keptReport(dir: string, { problem }: Generation): HealthReport {
  if (problem === undefined) return { status: "healthy" };
  const why = `cannot write to ${dir}, so the generation may not survive a restart`;
  return { status: "degraded", reason: `${why}: ${problem}` };
}

/** The identity of an unauthenticated node: nothing is signed, and all claims are trusted. */
class UnauthenticatedIdentity implements Identity {
  static {
    bindMethods(this);
  }

  readonly credentials = undefined;
  readonly removals: Removals;
  readonly dir: string | undefined;
  readonly #own: LocalDescription;

  constructor(own: LocalDescription, removals: Removals, dir: string | undefined) {
    this.#own = own;
    this.removals = removals;
    this.dir = dir;
  }

  get self(): NodeDescription {
    return this.#own.description;
  }

  surpass(generation: number, isRival?: boolean): boolean {
    return this.#own.surpass(generation, isRival);
  }

  onCredentials(): Disposable {
    return { [Symbol.dispose]: () => {} };
  }

  sign(): Proof {
    return { signature: new Uint8Array(0), chain: [] };
  }

  verify(): Verdict {
    return { ok: true, principal: undefined };
  }
}
