/**
 * A store engine over latent spores: each key is a spore, and the last write wins.
 *
 * Operations use only this node's table, so revisions and comparisons are local, and only a
 * starting node's reads wait for the network.
 *
 * A deletion is a tombstone (an empty spore), which keeps a returning node
 * from restoring the value.
 */
import { inRange, selectEntries } from "@mycnet/protocols/coordination/ranges";
import { type HeldSpore, sporeLimits, type SporeQuota } from "@mycnet/protocols/spore";
import {
  type CoordinationOptions,
  type Host,
  MycnetError,
  orAborted,
  parseDuration,
  raceTimeout,
  sporeChanged,
  type SporeDraft,
  type Spores,
  type StoreEngine,
  type TableChanges,
  type TableEntry,
  type TableQuery,
  type TableRange,
  type TableView,
  type TableWrite,
  type Transaction,
} from "../../../core/mod.ts";

const kind = "store";
/** A store that nodes may still hold from release 9. Nothing reads it, so backups leave it out. */
const guardedNamesStore = "mycnet.authorize";
/** The lifetime of a tombstone in ms, for ordinary and for bound values. */
export const deletionMs = { lasting: 7 * 86_400_000, bound: 3 * 3_600_000 };
/** Tombstones have their own quota, so that they take no room from values. */
export const tombstoneQuota: SporeQuota = { name: "tombstones", scale: 4 };
/** The store whose values are the pages of `node.presence`. */
export const presenceStore = "mycnet.presence";
/** The maximum number of unread changes. Beyond it, the watcher gets a snapshot. */
const maxUnread = 1000;

/**
 * What is added to the revisions of each table of spores, which count from 0 in every process. It is
 * the time in microseconds, so a revision from before a restart or a restore matches no key.
 */
const revisionOffsets = new WeakMap<Spores["table"], number>();

/** Returns the key prefix of a table's spores. Slashes in the store's name are escaped. */
export function prefixOf(table: string): string {
  return `${kind}/${table.slice(kind.length + 1).replace(/[%/]/g, encodeURIComponent)}/`;
}

/** True for a value of {@linkcode presenceStore}. */
export function isPresencePage(spore: SporeDraft): boolean {
  return spore.kind === kind && spore.subject.startsWith(`${presenceStore}/`);
}

/** Returns the values of all latent stores, except those that expire with their node. */
export function lastingEntries(spores: Spores): Pick<TableEntry, "table" | "key" | "value">[] {
  return [...spores.table.tier("latent").values()].flatMap(({ spore }) => {
    const [, name, key] = /^([^/]+)\/(.*)$/s.exec(spore.subject) ?? [];
    if (spore.kind !== kind || !name || spore.bound || spore.body.length === 0) return [];
    if (name === guardedNamesStore) return [];
    const table = `${kind}/${name.replace(/%25|%2F/g, decodeURIComponent)}`;
    return [{ table, key, value: spore.body }];
  });
}

/** Throws to refuse a commit. */
type WriteCheck = (spores: Spores, writes: readonly TableWrite[]) => void;

/** The engine of eventually consistent stores, backed by latent spores. */
export class LatentTables implements StoreEngine {
  readonly lacksExpiry = true;
  readonly #host: Host;
  readonly #spores: Spores;
  readonly #bound: boolean;
  readonly #check: WriteCheck | undefined;

  /** @param bound true if values expire some time after this node is gone. */
  constructor(host: Host, spores: Spores, bound: boolean, check?: WriteCheck) {
    this.#host = host;
    this.#spores = spores;
    this.#bound = bound;
    this.#check = check;
  }

  async commit(
    { if: expected = [], then }: Transaction,
    options: CoordinationOptions = {},
  ): ReturnType<StoreEngine["commit"]> {
    const spores = this.#spores;
    if (expected.some(({ table }) => !table.startsWith(`${kind}/`))) {
      throw new MycnetError(
        "invalid_argument",
        "under: a latent store cannot be guarded by a lock",
        {
          remedy: "Use a primary-tier store for writes that need a lock.",
        },
      );
    }
    // UTF-8 cannot encode it, so it would be stored under a different key.
    if (then.some(({ key }) => !key.isWellFormed())) {
      throw new MycnetError("invalid_argument", "key: contains an unpaired surrogate");
    }
    await spores.loaded;
    const catchingUp = expected.length > 0 ? this.#catchingUp(options) : undefined;
    if (catchingUp !== undefined) await catchingUp;
    options.signal?.throwIfAborted();
    this.#check?.(spores, then);
    const bound = this.#bound;
    const drafts = then.map(({ table, key, value }): SporeDraft => ({
      kind,
      subject: (prefixOf(table) + key).slice(kind.length + 1),
      body: value ?? new Uint8Array(),
      bound: bound && value !== undefined,
      expiresAt: value ? 0 : spores.now.wallMs + deletionMs[bound ? "bound" : "lasting"],
    }));
    const held = expected.every(({ table, key, revision }) =>
      (this.#view(table, { key }).entries[0]?.revision ?? 0) === revision
    );
    if (held) spores.publishAll(drafts);
    return { held, revision: this.#revision };
  }

  async read(table: string, query: TableQuery & CoordinationOptions = {}): Promise<TableView> {
    await this.#spores.loaded;
    await this.#catchingUp(query);
    return this.#view(table, query);
  }

  async *watch(
    table: string,
    signal: AbortSignal,
    range: TableRange = {},
  ): AsyncGenerator<TableChanges> {
    const { closed, loaded } = this.#spores;
    await loaded;
    await this.#catchingUp({ signal })?.catch(() => {});
    const prefix = prefixOf(table);
    const ended = AbortSignal.any([signal, closed]);
    /** The changed keys, or undefined if a snapshot is due. */
    let unread: Set<string> | undefined;
    let news = Promise.withResolvers<void>();
    using _listening = this.#host.on(sporeChanged, ({ held: { spore: { key, body } }, gone }) => {
      // The expiry of a tombstone is not a change.
      if (!key.startsWith(prefix) || gone && body.length === 0) return;
      if (!inRange(range, key.slice(prefix.length))) return;
      if (unread?.add(key.slice(prefix.length)).size === maxUnread) unread = undefined;
      news.resolve();
    });
    while (!ended.aborted) {
      const revision = this.#revision;
      const entries = unread &&
        [...unread].map((key) =>
          this.#view(table, { key }).entries[0] ?? { table, key, value: undefined, revision }
        );
      unread = new Set();
      news = Promise.withResolvers();
      yield entries
        ? { kind: "change", revision, entries }
        : { kind: "view", ...this.#view(table, range) };
      await orAborted(news.promise, ended).catch(() => {});
    }
  }

  /** Waits for the first exchange. After the caller's timeout, the local copy has to do. */
  #catchingUp({ timeout, signal }: CoordinationOptions): Promise<void> | undefined {
    const exchange = this.#spores.catchingUp();
    if (exchange === undefined) return undefined;
    const waiting = signal ? orAborted(exchange, signal) : exchange;
    if (timeout === undefined) return waiting;
    return raceTimeout(this.#host, parseDuration(timeout, "timeout"), waiting, () => {});
  }

  get #offset(): number {
    const byClock = () => Math.floor(this.#host.wallTime()) * 1000;
    return revisionOffsets.getOrInsertComputed(this.#spores.table, byClock);
  }

  get #revision(): number {
    return this.#offset + this.#spores.table.revision;
  }

  #view(table: string, query: TableQuery): TableView {
    const { key } = query;
    const offset = this.#offset;
    const prefix = prefixOf(table);
    const all = this.#spores.table.tier("latent");
    const found = key === undefined ? [...all.values()] : this.#spores.table.about(prefix + key);
    const entryOf = ({ spore, revision }: HeldSpore): TableEntry => (
      {
        table,
        key: spore.key.slice(prefix.length),
        value: spore.body,
        revision: offset + revision,
        created: offset + revision,
        session: 0,
      }
    );
    const present = found.filter(({ spore }) =>
      spore.key.startsWith(prefix) && spore.body.length > 0
    );
    return {
      revision: this.#revision,
      entries: selectEntries(present.map(entryOf), query),
    };
  }
}

/** @throws `too_large` if the draft exceeds a spore's limits. */
export function checkSize(draft: SporeDraft): void {
  const { subject, body } = draft;
  const { subjectLength, bodyBytes } = sporeLimits;
  if (subject.length <= subjectLength && body.length <= bodyBytes) return;
  // A store's subject has a slash between the name and the key, which the caller did not write.
  const added = draft.kind === kind ? 1 : 0;
  const excess = subject.length > subjectLength
    ? `${subject.length - added} characters in its name and key; the limit is ${
      subjectLength - added
    }`
    : `${body.length} bytes; the limit is ${bodyBytes}`;
  throw new MycnetError("too_large", `"${subject.slice(0, 80)}" is too large: it has ${excess}`);
}
