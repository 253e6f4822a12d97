/**
 * The identity of a script: a client's certificate whose key exists only in memory.
 *
 * It is signed with the intermediate CA of a full node in the state folder. Anyone who can read
 * that CA's key can already act as any node, so this grants nothing new.
 */
import { Removals } from "@mycnet/protocols/removals";
import { z } from "zod";
import {
  codeOf,
  definePlugin,
  type Host,
  type Identity,
  identity,
  MycnetError,
  parseDuration,
  type Plugin,
  settings,
} from "../../../core/mod.ts";
import { readClusterId } from "./authority.ts";
import { issueNode, type SigningAuthority } from "./certificates.ts";
import { readIntermediate, usualNodeLife } from "./intermediate.ts";
import { generatePrivateKey, publicKeyOf } from "./keys.ts";
import { CertifiedIdentity } from "./certified.ts";
import { LocalDescription } from "./self.ts";
import { checkCredentials, type LoadedCredentials } from "../../shared/certificates/credentials.ts";
import { readRemoved } from "../../shared/node/removed_nodes.ts";
import {
  clusterPaths,
  entriesIn,
  nodePaths,
  readTextIfExists,
} from "../../shared/storage/state_files.ts";

/**
 * Returns an identity plugin with a new certificate for `id`.
 * @throws `identity_missing` if the state folder has no full node.
 */
export async function temporaryIdentity(
  stateDir: string,
  id: string,
  host: Host,
  tags: Readonly<Record<string, string>>,
): Promise<Plugin<Identity>> {
  const cluster = await readClusterId(stateDir);
  const rootPath = clusterPaths(stateDir).authority;
  const roots = await readTextIfExists(rootPath);
  if (cluster === undefined || roots === undefined) {
    throw new MycnetError("identity_missing", `connect: ${stateDir} has no keys of a cluster`, {
      remedy: "Run the script where the project's node runs. To create a cluster, run " +
        "`mycnet init`, and start it with `mycnet node`.",
    });
  }
  const removals = await removalsIn(stateDir, host);
  const authority = await findAuthority(stateDir, roots, host);
  const privateKey = generatePrivateKey();
  const leaf = await issueNode({
    principal: { cluster, type: "hyphae", id },
    publicKey: publicKeyOf(privateKey),
    authority,
    validityMs: parseDuration(usualNodeLife),
    names: [],
    tags,
    host,
  });
  const credentials = { certificate: leaf + authority.certificate, privateKey, authorities: roots };
  const source = "the script's certificate";
  const paths = { certPath: source, keyPath: source, caCertPath: rootPath };
  return identityPlugin(checkCredentials(credentials, paths, host.wallTime()), removals);
}

/** Returns the removals that the nodes of a state folder know, so that none of those is trusted. */
async function removalsIn(stateDir: string, host: Host): Promise<Removals> {
  const removals = new Removals();
  for (const id of await nodesIn(stateDir)) {
    const { removed } = await readRemoved(nodePaths(stateDir, id).removed, host);
    removals.add(removed, () => true);
  }
  return removals;
}

async function nodesIn(stateDir: string): Promise<string[]> {
  const entries = await entriesIn(clusterPaths(stateDir).nodes);
  return entries.filter((it) => !it.isFile).map((it) => it.name);
}

/** Returns the first intermediate CA in the state folder that can issue a certificate. */
async function findAuthority(
  stateDir: string,
  roots: string,
  host: Host,
): Promise<SigningAuthority> {
  let problem: unknown;
  for (const id of await nodesIn(stateDir)) {
    try {
      return await readIntermediate(nodePaths(stateDir, id), roots, host.wallTime());
    } catch (error) {
      if (codeOf(error) !== "unavailable") problem ??= error;
    }
  }
  if (problem !== undefined) throw problem;
  throw new MycnetError("identity_missing", `connect: ${stateDir} has no keys of a full node`, {
    remedy: "Run the script on a full node's machine. Elsewhere, give it a folder of its own " +
      "with `mycnet invite --type hyphae --trusted` and `mycnet join`, and use " +
      "createNode({ standalone: false }).",
  });
}

function identityPlugin(current: LoadedCredentials, removals: Removals): Plugin<Identity> {
  return definePlugin({
    name: "identity",
    summary: "Provides a script's temporary identity.",
    provides: identity,
    needs: { settings },
    config: z.strictObject({}),
    setup({ host, needs: { settings }, own }) {
      const generation = Math.floor(host.wallTime());
      const self = own(new LocalDescription({ host, settings, generation, keep: () => {} }));
      const source = { current, onChange: () => ({ [Symbol.dispose]: () => {} }) };
      return new CertifiedIdentity(self, source, host, removals, undefined);
    },
  });
}
