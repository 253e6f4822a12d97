/**
 * Issues node certificates with the intermediate CA in this node's folder.
 *
 * The CA's files are read for each certificate, so a renewed CA is used at once. Each certificate
 * is recorded in a database before it is signed, so that the affected nodes are known if the CA is
 * later distrusted. There is one row per node key, so renewals take no space. Workloads come and go
 * by the thousand, so their ids are also listed in the table `enrolled`, and their rows are deleted
 * when they are gone. The table `granted` has the last type and tags of every other id.
 *
 * Release 8 ignores `granted`, and may issue certificates after a rollback. So each row has the end
 * of its id's latest certificate, and does not count if `issued` has a later one.
 */
import { Buffer } from "node:buffer";
import { createPublicKey, X509Certificate } from "node:crypto";
import {
  type ClusterPaths,
  type NodePaths,
  readTextIfExists,
} from "../../../shared/storage/state_files.ts";
import {
  idProblem,
  isNodeId,
  isNodeType,
  type NodeType,
  type Principal,
} from "@mycnet/protocols/identity";
import { claimOf } from "@mycnet/protocols/claims";
import {
  bindMethods,
  type CertificateRequest,
  type CertifiedNode,
  type Databases,
  type Host,
  type Identity,
  type IssuedCertificate,
  type Issuer,
  MycnetError,
  type OpenedDatabase,
  textOf,
} from "../../../../core/mod.ts";
import type { SigningAuthority } from "../certificates.ts";
import { fingerprint, tagsProblem, validUntil } from "../../../shared/certificates/chain.ts";
import { type EnrolmentRecord, enrolmentTag } from "../enrolment/slots.ts";
import { readIntermediate } from "../intermediate.ts";
import { publicKeyOf } from "../keys.ts";
import type { Grant } from "./grants.ts";

/** Maximum host names in a certificate, besides loopback. */
const maxNames = 32;
/** The characters allowed in a host name, including the colons of IPv6. */
const hostName = /^[A-Za-z0-9*.:_-]{1,253}$/;
/** SQL for the end of the latest certificate of a row of `granted`. */
const latestEnd = "(SELECT max(until) FROM issued WHERE issued.id = granted.id)";

/** How long certificates are valid, in ms. */
export interface CertificateLifetimes {
  /** For sclerotia and rhizomorphs. */
  readonly nodeLife: number;
  /** For hyphae. */
  readonly clientLife: number;
}

export interface IssuerDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly databases: Databases;
  readonly paths: Pick<NodePaths, "intermediate" | "intermediateKey">;
  /** Where to look for the root CA's key. */
  readonly root: ClusterPaths;
  readonly lives: () => CertificateLifetimes;
  /** Maximum rows in the database. Default 100,000. */
  readonly maxIssued?: number;
}

/** Issues certificates with the node's intermediate CA, recording each before it is signed. */
export class NodeIssuer implements Issuer, EnrolmentRecord, Disposable {
  static {
    bindMethods(this);
  }

  readonly #dependencies: IssuerDependencies;
  #record: OpenedDatabase | undefined;

  constructor(dependencies: IssuerDependencies) {
    this.#dependencies = dependencies;
  }

  async check(): Promise<number> {
    const { certificate } = await this.#authority();
    this.#open();
    return validUntil(new X509Certificate(certificate));
  }

  /** Whether this node has a valid intermediate CA. */
  canIssue(): Promise<boolean> {
    return this.#authority().then(() => true, () => false);
  }

  async issue(request: CertificateRequest): Promise<IssuedCertificate> {
    checkRequest(request);
    const { host, identity, lives } = this.#dependencies;
    const { id, type, publicKey, names = [], removals = 0, tags = {} } = request;
    const authority = await this.#authority();
    const { nodeLife, clientLife } = lives();
    const validityMs = type === "hyphae" ? clientLife : nodeLife;
    const end = validUntil(new X509Certificate(authority.certificate));
    const until = Math.min(Math.ceil(host.wallTime() + validityMs), end);
    const claim = request.claim ?? claimOf(host.wallTime(), request.replace === true);
    const grant = { type, tags, claim };
    this.#note(request, fingerprint(publicKeyOf(authority.privateKey)), until, grant);
    // Loaded lazily: a node seldom signs, and the X.509 library takes longer to load than the node
    // to start.
    const { issueNode } = await import("../certificates.ts");
    const certificate = await issueNode({
      principal: { cluster: identity.self.cluster, type, id },
      publicKey,
      authority,
      validityMs,
      names,
      tags,
      claim,
      removals: Math.max(removals, identity.removals.count(id)),
      host,
    });
    host.log.info("Issued a node certificate", { node: id, type });
    return {
      certificate: certificate + authority.certificate,
      authorities: identity.credentials!.authorities,
      validUntil: validUntil(new X509Certificate(certificate)),
    };
  }

  /** Whether this node has the root CA's key, which issues intermediate CAs. */
  async hasRoot(): Promise<boolean> {
    return await readTextIfExists(this.#dependencies.root.authorityKey) !== undefined;
  }

  /**
   * Issues an intermediate CA for a full node's key, in PEM.
   * @param removals The removal count in the node's current certificate.
   * @throws Like `issue`, and `unavailable` if this node does not have the root CA's key.
   */
  async issueAuthority(
    principal: Principal,
    publicKey: Uint8Array,
    removals = 0,
  ): Promise<string> {
    const { host, identity, root } = this.#dependencies;
    const { id, type } = principal;
    const request = { id, type, publicKey, replace: true };
    checkRequest(request);
    if (!await this.hasRoot()) {
      throw new MycnetError(
        "unavailable",
        "the cluster's root CA key is not available on this node",
        {
          remedy: "`mycnet certs` shows how to renew manually with the root CA.",
        },
      );
    }
    const { readAuthority, usualIntermediateDays } = await import("../authority.ts");
    const authority = await readAuthority(root);
    const validityMs = usualIntermediateDays * 86_400_000;
    const until = validUntil(new X509Certificate(authority.certificate));
    if (until <= host.wallTime()) {
      throw new MycnetError("identity_invalid", "the cluster's root CA has expired", {
        remedy: "Renew it with `mycnet init --renew-authority`.",
      });
    }
    const end = Math.min(Math.ceil(host.wallTime() + validityMs), until);
    this.#note(request, fingerprint(publicKeyOf(authority.privateKey)), end);
    const { issueIntermediate } = await import("../certificates.ts");
    host.log.info("Issued an intermediate CA to a full node", { node: id });
    return await issueIntermediate({
      principal,
      publicKey,
      authority,
      validityMs,
      removals: Math.max(removals, identity.removals.count(id)),
      host,
    });
  }

  issued(): readonly CertifiedNode[] {
    const rows = this.#open().prepare(
      "SELECT id, type, key, authority, until FROM issued ORDER BY id, until",
    ).all();
    return rows.map(({ id, type, key, authority, until }) => ({
      id: String(id),
      type: type as NodeType,
      key: String(key),
      authority: String(authority),
      validUntil: Number(until),
    }));
  }

  /** Returns what this node last certified for an id. Earlier releases recorded only the type. */
  grantOf(id: string): Grant | undefined {
    if (!this.#hasTable("issued")) return undefined;
    const database = this.#open();
    const last = database.prepare("SELECT type, until FROM issued WHERE id = ? ORDER BY until DESC")
      .get(id);
    if (last === undefined) return undefined;
    const granted = this.#hasTable("granted")
      ? database.prepare("SELECT * FROM granted WHERE id = ? AND until >= ?").get(id, last.until)
      : undefined;
    if (granted === undefined) return { type: last.type as NodeType };
    const { type, tags, claim } = granted;
    return { type: type as NodeType, tags: JSON.parse(String(tags)), claim: Number(claim) };
  }

  enrolled(): readonly string[] {
    if (!this.#hasTable("enrolled")) return [];
    return this.#open().prepare("SELECT id FROM enrolled").all().map(({ id }) => String(id));
  }

  forget(id: string): void {
    if (!this.#hasTable("enrolled")) return;
    const database = this.#open();
    inTransaction(database, () => {
      const { changes } = database.prepare("DELETE FROM enrolled WHERE id = ?").run(id);
      if (changes > 0) database.prepare("DELETE FROM issued WHERE id = ?").run(id);
    });
  }

  [Symbol.dispose](): void {
    this.#record?.[Symbol.dispose]();
    this.#record = undefined;
  }

  /** The tables `enrolled` and `granted` are created with their first rows. */
  #hasTable(name: string): boolean {
    if (this.#record === undefined && !this.#dependencies.databases.exists("issued.db")) {
      return false;
    }
    return this.#open().prepare("SELECT 1 FROM sqlite_master WHERE name = ?").get(name) !==
      undefined;
  }

  /** Reads the intermediate CA from its files. */
  async #authority(): Promise<SigningAuthority> {
    const { host, identity, paths } = this.#dependencies;
    const { credentials, self } = identity;
    if (credentials === undefined) {
      throw new MycnetError(
        "unavailable",
        "this node runs without authentication and cannot issue certificates",
        {
          remedy: "Disable identity.insecure; see `mycnet init`.",
        },
      );
    }
    if (self.type !== "sclerotia") { // A former full node may still have its CA.
      throw new MycnetError(
        "unavailable",
        `"${self.id}" is a ${self.type} and cannot issue certificates`,
        {
          remedy: "Send the request to a full node (sclerotia).",
        },
      );
    }
    return await readIntermediate(paths, credentials.authorities, host.wallTime());
  }

  #open(): OpenedDatabase["database"] {
    if (this.#record === undefined) {
      const opened = this.#dependencies.databases.open("issued.db");
      try {
        opened.database.exec(
          "CREATE TABLE IF NOT EXISTS issued (authority TEXT, id TEXT, key TEXT, type TEXT, " +
            "until INTEGER, PRIMARY KEY (id, key, authority)) WITHOUT ROWID",
        );
      } catch (error) {
        opened[Symbol.dispose]();
        throw unwritable(error);
      }
      this.#record = opened;
    }
    return this.#record.database;
  }

  /**
   * Records a certificate before it is signed. @throws if it is not allowed or cannot be recorded.
   */
  #note(
    { id, type, publicKey, tags, replace = false }: CertificateRequest,
    authority: string,
    until: number,
    grant?: Required<Grant>,
  ): void {
    const { host, identity, maxIssued = 100_000 } = this.#dependencies;
    const key = fingerprint(publicKey);
    const now = Math.floor(host.wallTime());
    const { removals } = identity;
    if (removals.hasKey(key)) {
      throw new MycnetError("permission_denied", "a node with this key was removed", {
        remedy: "A removed machine needs new keys: delete its state folder and join again.",
      });
    }
    try {
      const database = this.#open();
      const others = database.prepare(
        "SELECT key FROM issued WHERE id = ? AND key <> ? AND until > ?",
      ).all(id, key, now);
      const taken = id === identity.self.id ||
        others.some((it) => !removals.hasKey(String(it.key)));
      if (taken && !replace) {
        const message = `node "${id}" already exists with a different key`;
        throw new MycnetError("already_exists", message, { remedy: "Choose another id." });
      }
      const known = database.prepare("SELECT 1 FROM issued WHERE id = ? AND key = ?").get(id, key);
      const size = database.prepare("SELECT count(*) AS size FROM issued");
      const isFull = () => Number(size.get()!.size) >= maxIssued;
      // Prune only when full, so that a briefly wrong clock does not erase the record.
      if (known === undefined && isFull()) {
        database.prepare("DELETE FROM issued WHERE until < ?").run(now);
        if (this.#hasTable("granted")) {
          database.exec("DELETE FROM granted WHERE id NOT IN (SELECT id FROM issued)");
        }
        if (isFull()) {
          const message = `this node has reached its limit of ${maxIssued} issued certificates`;
          throw new MycnetError("overloaded", message, {
            remedy: "Send the request to another full node.",
          });
        }
      }
      inTransaction(database, () => {
        if (this.#hasTable("granted")) {
          database.prepare(`DELETE FROM granted WHERE id = ? AND until < ${latestEnd}`).run(id);
        }
        if (tags?.[enrolmentTag] !== undefined) {
          database.exec("CREATE TABLE IF NOT EXISTS enrolled (id TEXT PRIMARY KEY) WITHOUT ROWID");
          // A workload that returns without its volume has a new key each time.
          database.prepare("DELETE FROM issued WHERE id = ? AND key <> ?").run(id, key);
          database.prepare("INSERT OR IGNORE INTO enrolled (id) VALUES (?)").run(id);
        } else if (grant !== undefined) recordGrant(database, id, grant);
        database.prepare(
          "INSERT INTO issued (authority, id, key, type, until) VALUES (?, ?, ?, ?, ?) " +
            "ON CONFLICT DO UPDATE SET type = excluded.type, until = max(until, excluded.until)",
        ).run(authority, id, key, type, until);
        if (this.#hasTable("granted")) {
          database.prepare(`UPDATE granted SET until = ${latestEnd} WHERE id = ?`).run(id);
        }
      });
    } catch (error) {
      throw error instanceof MycnetError ? error : unwritable(error);
    }
  }
}

/** A replaced machine that renews its certificate does not overwrite its successor's grant. */
function recordGrant(
  database: OpenedDatabase["database"],
  id: string,
  { type, tags, claim }: Required<Grant>,
): void {
  database.exec(
    "CREATE TABLE IF NOT EXISTS granted (id TEXT PRIMARY KEY, type TEXT, tags TEXT, " +
      "claim INTEGER, until INTEGER) WITHOUT ROWID",
  );
  database.prepare(
    "INSERT INTO granted (id, type, tags, claim) VALUES (?, ?, ?, ?) " +
      "ON CONFLICT DO UPDATE SET type = excluded.type, " +
      "tags = excluded.tags, claim = excluded.claim WHERE abs(excluded.claim) >= abs(claim)",
  ).run(id, type, JSON.stringify(tags), claim);
}

function inTransaction(database: OpenedDatabase["database"], write: () => void): void {
  database.exec("BEGIN");
  try {
    write();
    database.exec("COMMIT");
  } catch (error) {
    try {
      database.exec("ROLLBACK");
    } catch {
      // SQLite has rolled back by itself, as it does on a full disk.
    }
    throw error;
  }
}

function unwritable(error: unknown): MycnetError {
  return new MycnetError(
    "unavailable",
    `the certificate was not issued because it could not be recorded: ${textOf(error)}`,
    { cause: error, remedy: "Check whether this node's disk is full, or use another full node." },
  );
}

function checkRequest({ id, type, publicKey, names = [], tags = {} }: CertificateRequest): void {
  const invalid = (message: string) => new MycnetError("invalid_argument", message);
  if (!isNodeId(id)) throw invalid(idProblem("id", id));
  if (!isNodeType(type)) throw invalid("type: must be sclerotia, rhizomorph or hyphae");
  if (names.length > maxNames || !names.every((it) => hostName.test(it))) {
    throw invalid(`names: must be at most ${maxNames} DNS names or IP addresses`);
  }
  const problem = tagsProblem(tags);
  if (problem !== undefined) throw invalid(problem);
  try {
    const key = createPublicKey({ key: Buffer.from(publicKey), format: "der", type: "spki" });
    if (key.asymmetricKeyType === "ed25519") return;
  } catch {
    // Reported below.
  }
  throw invalid("publicKey: must be an Ed25519 key (SPKI, DER)");
}
