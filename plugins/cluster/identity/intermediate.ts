/**
 * Reads a full node's intermediate CA, and renews the node's own certificate with it.
 *
 * A full node therefore needs no other node to get a valid certificate. After an outage that
 * outlasts all node certificates, full nodes recover by themselves and can then certify the others.
 */
import type { Principal } from "@mycnet/protocols/identity";
import { createPrivateKey } from "node:crypto";
import { MycnetError, parseDuration, readText } from "../../../core/mod.ts";
import {
  clusterPaths,
  type NodePaths,
  nodePaths,
  opened,
  publicMode,
  readSecret,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import type { IssuingHost, SigningAuthority } from "./certificates.ts";
import {
  claimIn,
  intermediateProblem,
  readHosts,
  removalsOf,
  tagsOf,
} from "../../shared/certificates/chain.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { publicKeyOf } from "./keys.ts";

/** The default lifetime of the server certificates that running nodes issue. */
export const usualNodeLife = "90d";

/**
 * Reads the intermediate CA in a node's folder.
 * @param roots The cluster's root CAs, in PEM.
 * @throws {MycnetError} `unavailable` if there is none, `identity_invalid` if it cannot currently
 * issue.
 */
export async function readIntermediate(
  paths: Pick<NodePaths, "intermediate" | "intermediateKey">,
  roots: string,
  nowMs: number,
): Promise<SigningAuthority> {
  const certificate = await readTextIfExists(paths.intermediate);
  const privateKey = await readSecret(paths.intermediateKey);
  if (certificate === undefined || privateKey === undefined) {
    throw new MycnetError(
      "unavailable",
      "this node has no intermediate CA to issue certificates with",
      {
        remedy:
          "Use a full node (sclerotia). `mycnet certs` shows how a node gets its intermediate CA.",
      },
    );
  }
  const invalid = (path: string, problem: string, cause?: unknown) =>
    new MycnetError("identity_invalid", `${path}: ${problem}`, {
      cause,
      remedy: "Renew this intermediate CA. `mycnet certs` shows how.",
    });
  const intermediate = parsePem(certificate, paths.intermediate)[0]!;
  const problem = intermediateProblem(
    intermediate,
    parsePem(roots, "the cluster's CA certificates"),
    nowMs,
  );
  if (problem !== undefined) throw invalid(paths.intermediate, `it ${problem}`);
  try {
    if (intermediate.checkPrivateKey(createPrivateKey(privateKey))) {
      return { certificate, privateKey };
    }
  } catch (error) {
    throw invalid(paths.intermediateKey, "no private key (PKCS#8 PEM) found", error);
  }
  throw invalid(paths.intermediateKey, `the key does not match ${paths.intermediate}`);
}

/**
 * Renews a full node's certificate with its own intermediate CA, for the same key.
 * @returns The new certificate chain as written to disk, in PEM.
 * @throws Like {@linkcode readIntermediate}, and when a file cannot be read or written.
 */
export async function certifySelf(
  { stateDir, ...principal }: Principal & { readonly stateDir: string },
  host: IssuingHost,
  validityMs: number = parseDuration(usualNodeLife),
): Promise<string> {
  const paths = nodePaths(stateDir, principal.id);
  const roots = await readText(clusterPaths(stateDir).authority, { lossy: true });
  const authority = await readIntermediate(paths, roots, host.wallTime());
  const before = parsePem(
    await readText(paths.certificate, { lossy: true }),
    paths.certificate,
  )[0]!;
  const privateKey = opened(paths.privateKey, await readText(paths.privateKey, { lossy: true }));
  const { issueNode } = await import("./certificates.ts");
  const { cluster, type, id } = principal;
  const certificate = await issueNode({
    principal: { cluster, type, id },
    publicKey: publicKeyOf(privateKey),
    authority,
    validityMs,
    names: readHosts(before.raw),
    removals: removalsOf(before),
    tags: tagsOf(before),
    claim: claimIn(before),
    host,
  });
  const chain = certificate + authority.certificate;
  await writeFileAtomic(paths.certificate, chain, publicMode, host.randomBytes(4).toHex());
  return chain;
}
