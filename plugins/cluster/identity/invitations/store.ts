/**
 * The database of an issuer's invitations, and of the keys that joined with each token.
 *
 * Secrets are stored as hashes, so a copy of the file lets nobody join. Each change is on disk when
 * its method returns.
 */
import { createHash, timingSafeEqual } from "node:crypto";
import type { NodeType } from "@mycnet/protocols/identity";
import type { Invitation as Terms } from "@mycnet/protocols/joining";
import {
  type Databases,
  type Invitation,
  MycnetError,
  type OpenedDatabase,
  type SqlRow,
} from "../../../../core/mod.ts";

/** Maximum active tokens. */
export const maxInvitations = 1000;
/** How long an expired token stays listed, so that its bearers can be told why it fails. */
const keptMs = 30 * 86_400_000;

/** Tags that a certificate attests. */
type Tags = Readonly<Record<string, string>>;

/** One use of a token, bound to a public key. */
export interface TokenUse {
  /** The node id that the key joined as. */
  readonly node: string;
  /** The certificate chain in PEM, or undefined if none was signed. */
  readonly certificate: string | undefined;
  /** When the certificate expires, in ms since the epoch. */
  readonly until: number;
}

/** Stores invitations and their uses. The file is created with the first invitation. */
export class InvitationStore implements Disposable {
  readonly #databases: Databases;
  #opened: OpenedDatabase | undefined;

  constructor(databases: Databases) {
    this.#databases = databases;
  }

  /** Stores an invitation. @throws `overloaded`, `unavailable`. */
  add(
    id: string,
    { type, node, uses, expiresAt }: Omit<Terms, "revoked">,
    tags: Tags,
    secret: Uint8Array,
    nowMs: number,
  ): void {
    const database = this.#open();
    database.prepare("DELETE FROM joined WHERE token IN (SELECT id FROM tokens WHERE expires < ?)")
      .run(nowMs - keptMs);
    database.prepare("DELETE FROM tokens WHERE expires < ?").run(nowMs - keptMs);
    database.exec("DELETE FROM tags WHERE token NOT IN (SELECT id FROM tokens)");
    const counting = "SELECT count(*) AS size FROM tokens WHERE expires > ? AND NOT revoked";
    if (Number(database.prepare(counting).get(nowMs)!.size) >= maxInvitations) {
      throw new MycnetError(
        "overloaded",
        `the limit of ${maxInvitations} active tokens is reached`,
        {
          remedy: "Revoke some tokens, or create one with multiple uses.",
        },
      );
    }
    const given = database.prepare("INSERT INTO tags VALUES (?, ?, ?)");
    for (const [name, value] of Object.entries(tags)) given.run(id, name, value);
    database.prepare("INSERT INTO tokens VALUES (?, ?, ?, ?, ?, ?, FALSE)")
      .run(id, hash(secret), type, node ?? null, uses, expiresAt);
  }

  /** Lists all invitations, latest expiry first. */
  list(): readonly Invitation[] {
    if (this.#opened === undefined && !this.#databases.exists(fileName)) return [];
    const database = this.#open();
    const joined = database.prepare("SELECT node, key, at FROM joined WHERE token = ? ORDER BY at");
    return database.prepare("SELECT * FROM tokens ORDER BY expires DESC").all().map((row) => ({
      id: String(row.id),
      ...termsOf(row),
      tags: this.tags(String(row.id)),
      joined: joined.all(row.id!).map(({ node, key, at }) => ({
        id: String(node),
        key: String(key),
        at: Number(at),
      })),
    }));
  }

  /** The terms of a token, or undefined if it is unknown. */
  terms(id: string): Terms | undefined {
    const row = this.#row(id);
    return row && termsOf(row);
  }

  /** The tags for nodes that join with a token. */
  tags(id: string): Tags {
    const rows = this.#open().prepare("SELECT name, value FROM tags WHERE token = ?").all(id);
    return Object.fromEntries(rows.map(({ name, value }) => [String(name), String(value)]));
  }

  /** How many keys have used a token. */
  used(id: string): number {
    const row = this.#open().prepare("SELECT count(*) AS size FROM joined WHERE token = ?").get(id);
    return Number(row!.size);
  }

  /** The nodes that have used a token. */
  bearers(id: string): { readonly node: string; readonly key: string }[] {
    const rows = this.#open().prepare("SELECT node, key FROM joined WHERE token = ?").all(id);
    return rows.map(({ node, key }) => ({ node: String(node), key: String(key) }));
  }

  /** Checks a token's secret. The comparison takes constant time, also for unknown tokens. */
  knows(id: string, secret: Uint8Array): boolean {
    const row = this.#row(id);
    const known = row === undefined ? new Uint8Array(32) : row.secret as Uint8Array;
    return timingSafeEqual(hash(secret), known) && row !== undefined;
  }

  /** Prevents further joins with a token. */
  revoke(id: string): void {
    this.#open().prepare("UPDATE tokens SET revoked = TRUE WHERE id = ?").run(id);
  }

  /** The use of a token by this key, if any. */
  useOf(token: string, key: string): TokenUse | undefined {
    const row = this.#open().prepare("SELECT * FROM joined WHERE token = ? AND key = ?")
      .get(token, key);
    if (row === undefined) return undefined;
    const { node, certificate, until } = row;
    return {
      node: String(node),
      certificate: certificate === null ? undefined : String(certificate),
      until: Number(until),
    };
  }

  /** Reserves a use of a token for a key, before a certificate is signed. */
  bind(token: string, key: string, node: string, nowMs: number): void {
    this.#open().prepare(
      "INSERT INTO joined VALUES (?, ?, ?, ?, NULL, 0) ON CONFLICT DO UPDATE SET node = excluded.node",
    ).run(token, key, node, nowMs);
  }

  /** Releases a reserved use for which nothing was signed. */
  free(token: string, key: string): void {
    this.#open().prepare("DELETE FROM joined WHERE token = ? AND key = ? AND certificate IS NULL")
      .run(token, key);
  }

  /** Stores the signed certificate, so that a retry gets the same one. */
  keep(token: string, key: string, certificate: string, until: number): void {
    this.#open().prepare("UPDATE joined SET certificate = ?, until = ? WHERE token = ? AND key = ?")
      .run(certificate, until, token, key);
  }

  [Symbol.dispose](): void {
    this.#opened?.[Symbol.dispose]();
    this.#opened = undefined;
  }

  #row(id: string): SqlRow | undefined {
    if (this.#opened === undefined && !this.#databases.exists(fileName)) return undefined;
    return this.#open().prepare("SELECT * FROM tokens WHERE id = ?").get(id);
  }

  #open(): OpenedDatabase["database"] {
    if (this.#opened === undefined) {
      const opened = this.#databases.open(fileName);
      try {
        opened.database.exec(
          "CREATE TABLE IF NOT EXISTS tokens (id TEXT PRIMARY KEY, secret BLOB, type TEXT, " +
            "node TEXT, uses INTEGER, expires INTEGER, revoked INTEGER);" +
            "CREATE TABLE IF NOT EXISTS tags (token TEXT, name TEXT, value TEXT, " +
            "PRIMARY KEY (token, name)) WITHOUT ROWID;" +
            "CREATE TABLE IF NOT EXISTS joined (token TEXT, key TEXT, node TEXT, at INTEGER, " +
            "certificate TEXT, until INTEGER, PRIMARY KEY (token, key)) WITHOUT ROWID",
        );
      } catch (error) {
        opened[Symbol.dispose]();
        throw error;
      }
      this.#opened = opened;
    }
    return this.#opened.database;
  }
}

const fileName = "invitations.db";

function termsOf({ type, node, uses, expires, revoked }: SqlRow): Terms {
  return {
    type: type as NodeType,
    ...(node === null ? {} : { node: String(node) }),
    uses: Number(uses),
    expiresAt: Number(expires),
    revoked: revoked === 1,
  };
}

function hash(secret: Uint8Array): Uint8Array {
  return createHash("sha256").update(secret).digest();
}
