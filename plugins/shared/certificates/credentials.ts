/**
 * Reads and validates a node's TLS credentials. The key must match the certificate, and the
 * certificate must chain to a CA, be currently valid and name a node.
 */
import type { KeyObject, X509Certificate } from "node:crypto";
import {
  type Credentials,
  MycnetError,
  readText,
  type Settings,
  textOf,
} from "../../../core/mod.ts";
import { clusterPaths, nodePaths, opened } from "../storage/state_files.ts";
import type { Principal } from "@mycnet/protocols/identity";
import { checkChain, validFrom } from "./chain.ts";
import { certificatesIn, keyPairIn } from "./pem.ts";
import { resolve } from "node:path";
import { nodeCrypto } from "../node/builtins.ts";

/** The absolute paths of the three credential files. */
export interface CredentialPaths {
  readonly certPath: string;
  readonly keyPath: string;
  readonly caCertPath: string;
}

/** Resolves the configured paths. The others default to the node's files in the state folder. */
export function credentialPaths(
  config: Partial<CredentialPaths>,
  { baseDir, stateDir, id }: Pick<Settings, "baseDir" | "stateDir" | "id">,
): CredentialPaths {
  const files = nodePaths(stateDir, id);
  const at = (path: string | undefined, otherwise: string) =>
    path === undefined ? otherwise : resolve(baseDir, path);
  return {
    certPath: at(config.certPath, files.certificate),
    keyPath: at(config.keyPath, files.privateKey),
    caCertPath: at(config.caCertPath, clusterPaths(stateDir).authority),
  };
}

/** Credentials, read and checked. */
export interface LoadedCredentials {
  readonly credentials: Credentials;
  readonly principal: Principal;
  /** The private key, Ed25519. */
  readonly privateKey: KeyObject;
  /** The certificate and its intermediates, DER, leaf first. */
  readonly chain: readonly Uint8Array[];
  readonly authorities: readonly X509Certificate[];
  /** The start of the certificate's validity, in ms since the epoch. */
  readonly validFrom: number;
  /** When the first certificate of the path expires, in ms since the epoch. */
  readonly expiresAt: number;
  /** True if the first certificate to expire is a CA's. */
  readonly endsWithAuthority: boolean;
}

/** The maximum file size, in bytes. CA bundles are far smaller. */
const maxFileBytes = 1 << 20;

/**
 * Reads the files, and returns their content as canonical PEM.
 * @throws {MycnetError} `identity_missing` if a file does not exist, `identity_invalid` if one
 * cannot be read, `state_key_missing` if the private key is encrypted with a different state key
 * than the configured one.
 */
export async function readCredentials(paths: CredentialPaths): Promise<Credentials> {
  const read = async (path: string): Promise<string> => {
    try {
      // A symlink swap in mid-read gives files that do not match; the check finds that.
      const { size } = await Deno.stat(path);
      if (size > maxFileBytes) throw new RangeError(`larger than ${maxFileBytes} bytes`);
      return opened(path, await readText(path, { lossy: true }));
    } catch (error) {
      if (error instanceof Deno.errors.NotFound) {
        throw new MycnetError(
          "identity_missing",
          `${path} does not exist`,
          { cause: error },
        );
      }
      throw error instanceof MycnetError ? error : invalid(path, textOf(error), error);
    }
  };
  const certificate = await read(paths.certPath);
  const privateKey = await read(paths.keyPath);
  const authorities = await read(paths.caCertPath);
  return asIdentityError(() => {
    const { cert, key } = keyPairIn(
      { text: certificate, source: paths.certPath },
      { text: privateKey, source: paths.keyPath },
    );
    const roots = certificatesIn(authorities, paths.caCertPath).join("");
    return { certificate: cert, privateKey: key, authorities: roots };
  });
}

function asIdentityError<T>(parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new MycnetError("identity_invalid", textOf(cause), { cause });
  }
}

/**
 * Checks credentials at the wall-clock time `nowMs`.
 * @throws {MycnetError} `identity_invalid`, naming the file and what is wrong with it.
 */
export function checkCredentials(
  credentials: Credentials,
  paths: CredentialPaths,
  nowMs: number,
): LoadedCredentials {
  const certificates = parsePem(credentials.certificate, paths.certPath);
  const authorities = parsePem(credentials.authorities, paths.caCertPath);
  const leaf = certificates[0]!;
  let privateKey: KeyObject;
  try {
    privateKey = nodeCrypto().createPrivateKey(credentials.privateKey);
  } catch (error) {
    throw invalid(paths.keyPath, "no private key (PKCS#8 PEM) found", error);
  }
  if (privateKey.asymmetricKeyType !== "ed25519") {
    throw invalid(
      paths.keyPath,
      `node keys must be Ed25519, got ${privateKey.asymmetricKeyType}`,
    );
  }
  if (!leaf.checkPrivateKey(privateKey)) {
    throw invalid(paths.keyPath, `the key does not match the certificate in ${paths.certPath}`);
  }
  const chain = certificates.map(({ raw }) => Uint8Array.from(raw));
  const verdict = checkChain(chain, authorities, nowMs);
  if (!verdict.ok) throw invalid(paths.certPath, verdict.reason);
  return {
    credentials,
    principal: verdict.principal,
    privateKey,
    chain,
    authorities,
    validFrom: validFrom(leaf),
    expiresAt: verdict.expiresAt,
    endsWithAuthority: verdict.endsWithAuthority,
  };
}

/** Every certificate of a PEM text. @throws {MycnetError} `identity_invalid` if there is none. */
export function parsePem(text: string, path: string): X509Certificate[] {
  const blocks = asIdentityError(() => certificatesIn(text, path));
  try {
    return blocks.map((block) => new (nodeCrypto().X509Certificate)(block));
  } catch (error) {
    throw invalid(path, "a certificate cannot be parsed", error);
  }
}

/** True if both credentials have identical text. */
export function sameCredentials(a: Credentials, b: Credentials): boolean {
  return a.certificate === b.certificate && a.privateKey === b.privateKey &&
    a.authorities === b.authorities;
}

function invalid(path: string, message: string, cause?: unknown): MycnetError {
  return new MycnetError(
    "identity_invalid",
    `${path}: ${message}`,
    cause === undefined ? undefined : { cause },
  );
}

/** The SHA-256 of a CA's public key, by which tokens identify the CA. */
export function authorityHash(authority: X509Certificate): string {
  const key = authority.publicKey.export({ type: "spki", format: "der" });
  return nodeCrypto().createHash("sha256").update(key).digest("hex");
}
